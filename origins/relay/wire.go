package relay

import (
	"crypto/sha256"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"quorate/origins/driver"
	peerv1 "quorate/proto/quorate/peer/v1"
	quoratev1 "quorate/proto/quorate/v1"
)

// maxErrorBytes bounds the text of an error on its way between members.
const maxErrorBytes = 2048

var classes = []struct {
	wire peerv1.RelayClass
	err  error
}{
	{peerv1.RelayClass_RELAY_CLASS_NOT_FOUND, driver.ErrNotFound},
	{peerv1.RelayClass_RELAY_CLASS_DENIED, driver.ErrDenied},
	{peerv1.RelayClass_RELAY_CLASS_UNREACHABLE, driver.ErrUnreachable},
	{peerv1.RelayClass_RELAY_CLASS_BUSY, driver.ErrBusy},
	{peerv1.RelayClass_RELAY_CLASS_CHANGED, driver.ErrChanged},
	{peerv1.RelayClass_RELAY_CLASS_CORRUPT, driver.ErrCorrupt},
}

// failure is an error of another member's driver.
type failure struct {
	class error
	text  string
}

func (f *failure) Error() string { return f.text }
func (f *failure) Unwrap() error { return f.class }

// toWire makes a status of a driver's error.
func toWire(err error) error {
	if err == nil {
		return nil
	}
	f := &peerv1.RelayFailure{Message: err.Error()}
	if degraded, ok := errors.AsType[*driver.Degraded](err); ok {
		f.Class, f.Message = peerv1.RelayClass_RELAY_CLASS_DEGRADED, degraded.Why
	}
	for _, class := range classes {
		if f.Class == peerv1.RelayClass_RELAY_CLASS_UNSPECIFIED && errors.Is(err, class.err) {
			f.Class = class.wire
		}
	}
	f.Message = strings.ToValidUTF8(f.Message[:min(len(f.Message), maxErrorBytes)], "?")
	st, err := status.New(codes.Unavailable, "the origin failed").WithDetails(f)
	if err != nil {
		return err
	}
	return st.Err()
}

// fromWire is the inverse of toWire. What no driver said, such as a broken connection, has no class.
func fromWire(err error) error {
	st := status.Convert(err)
	for _, detail := range st.Details() {
		f, ok := detail.(*peerv1.RelayFailure)
		if !ok {
			continue
		}
		if f.GetClass() == peerv1.RelayClass_RELAY_CLASS_DEGRADED {
			return &driver.Degraded{Why: f.GetMessage()}
		}
		for _, class := range classes {
			if class.wire == f.GetClass() {
				return &failure{class.err, f.GetMessage()}
			}
		}
		return errors.New(f.GetMessage())
	}
	if st.Code() == codes.Unimplemented {
		return errors.New("the member's version has no origins: upgrade it")
	}
	return errors.New("the member does not answer: " + st.Message())
}

// settingsSum is the digest of the settings that say which storage an origin is.
func settingsSum(o *quoratev1.Origin) []byte {
	storage := &quoratev1.Origin{Local: o.GetLocal(), Nfs: o.GetNfs(), Smb: o.GetSmb(), S3: o.GetS3(), Sftp: o.GetSftp()}
	// It came in a message, so it encodes.
	encoded, _ := proto.MarshalOptions{Deterministic: true}.Marshal(storage)
	sum := sha256.Sum256(encoded)
	return sum[:]
}

func versionToWire(v driver.Version) *peerv1.RelayVersion {
	return &peerv1.RelayVersion{Size: v.Size, Modified: timestamppb.New(v.Modified), Tag: []byte(v.Tag), Sha256: v.SHA256}
}

func versionFromWire(v *peerv1.RelayVersion) driver.Version {
	return driver.Version{Size: v.GetSize(), Modified: v.GetModified().AsTime(), Tag: string(v.GetTag()), SHA256: v.GetSha256()}
}

func entryToWire(e driver.Entry) *peerv1.RelayEntry {
	return &peerv1.RelayEntry{Name: []byte(e.Name), Directory: e.Directory, Version: versionToWire(e.Version)}
}

func entryFromWire(e *peerv1.RelayEntry) driver.Entry {
	return driver.Entry{Name: string(e.GetName()), Directory: e.GetDirectory(), Version: versionFromWire(e.GetVersion())}
}
