package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	quoratev1 "quorate/proto/quorate/v1"
)

// Defaults and limits of the settings of an origin.
const (
	DefaultOriginPriority    = 100
	DefaultRelistInterval    = time.Minute
	DefaultOriginConnections = 4
	DefaultS3Region          = "us-east-1"

	MinRelistInterval    = time.Second
	MaxRelistInterval    = 24 * time.Hour
	MinCheckInterval     = 100 * time.Millisecond
	MaxCheckInterval     = time.Hour
	MinCheckTimeout      = 100 * time.Millisecond
	MaxCheckTimeout      = time.Minute
	MaxCheckFailures     = 100
	MaxOriginConnections = 64
	// MaxTrustBytes bounds the authority of an S3 origin, and all known_hosts of an SFTP origin.
	MaxTrustBytes = 32 << 10
)

// roleAdministrator is how an actor and an origin spell the highest role.
const roleAdministrator = "administrator"

// CheckOrigin says what is wrong with an origin in any state. Call it before proposing: a refused
// command is in the log all the same, with a password that was put where it doesn't belong.
func CheckOrigin(o *quoratev1.Origin) *Refusal {
	_, r := normalOrigin("origin", o)
	return r
}

// fieldChecker walks through one origin or source, and keeps the first thing that is wrong. It never
// quotes a field into which somebody may have put a secret.
type fieldChecker struct {
	reason, field string
	refusal       *Refusal
}

type originChecker struct{ fieldChecker }

func (v *fieldChecker) need(ok bool, field, format string, args ...any) {
	if !ok && v.refusal == nil {
		v.refusal = invalid(v.reason, v.field+"."+field, format, args...)
	}
}

// normalOrigin returns a copy of an origin with its defaults written out.
func normalOrigin(field string, from *quoratev1.Origin) (*quoratev1.Origin, *Refusal) {
	if from == nil {
		return nil, invalid(ReasonInvalidOrigin, field, "an origin is required")
	}
	v := &originChecker{fieldChecker{reason: ReasonInvalidOrigin, field: field}}
	o := &quoratev1.Origin{
		Id: from.GetId(), Type: from.GetType(), Priority: new(uint32(DefaultOriginPriority)),
		Enabled: new(from.Enabled == nil || from.GetEnabled()), Place: cmp.Or(from.GetPlace(), "/"),
		Role: cmp.Or(from.GetRole(), "operator"), Members: slices.Clone(from.GetMembers()), IgnoreCase: from.GetIgnoreCase(),
	}
	if from.Priority != nil {
		o.Priority = new(from.GetPriority())
	}
	v.need(validID(o.GetId()), "id", "%s is no origin id: %s", quote(o.GetId()), idForm)
	v.storage(from, o)
	v.path("place", o.GetPlace(), wrongTreePath)
	v.need(slices.Contains([]string{"viewer", "operator", roleAdministrator}, o.GetRole()), "role",
		"%s is no role: use viewer, operator or administrator", quote(o.GetRole()))
	v.members(o)
	o.Health = v.health(from.GetHealth())
	o.RelistInterval = cmp.Or(v.duration("relist_interval", from.GetRelistInterval(), MinRelistInterval, MaxRelistInterval),
		durationpb.New(DefaultRelistInterval))
	if v.refusal != nil {
		return nil, v.refusal
	}
	return o, nil
}

func (v *originChecker) members(o *quoratev1.Origin) {
	members := o.GetMembers()
	v.need(o.GetType() != "local" || len(members) == 1, "members", "a local origin is a directory of one member: name exactly one")
	v.need(len(members) <= MaxOriginMembers, "members", "%d members are more than the %d allowed", len(members), MaxOriginMembers)
	for i := 0; i < len(members) && v.refusal == nil; i++ {
		field := fmt.Sprintf("members[%d]", i)
		v.need(validID(members[i]), field, "%s is no member id: %s", quote(members[i]), idForm)
		v.need(!slices.Contains(members[:i], members[i]), field, "member %s is named twice", members[i])
	}
}

func (v *originChecker) health(from *quoratev1.OriginHealthSettings) *quoratev1.OriginHealthSettings {
	h := &quoratev1.OriginHealthSettings{
		Interval: v.duration("health.interval", from.GetInterval(), MinCheckInterval, MaxCheckInterval),
		Timeout:  v.duration("health.timeout", from.GetTimeout(), MinCheckTimeout, MaxCheckTimeout),
		Failures: from.GetFailures(),
	}
	v.need(h.GetFailures() <= MaxCheckFailures, "health.failures", "it must be 1 to %d, or absent", MaxCheckFailures)
	if proto.Size(h) == 0 {
		return nil
	}
	return h
}

func (v *fieldChecker) duration(field string, d *durationpb.Duration, least, most time.Duration) *durationpb.Duration {
	if d == nil {
		return nil
	}
	v.need(d.IsValid() && d.AsDuration() >= least && d.AsDuration() <= most, field, "it must be %v to %v, or absent", least, most)
	return durationpb.New(d.AsDuration())
}

func (v *originChecker) path(field, path string, wrong func(string) string) string {
	why := wrong(path)
	v.need(why == "", field, "%s", why)
	return path
}

// storage copies the settings of the origin's type.
func (v *originChecker) storage(from, o *quoratev1.Origin) {
	types := []string{"local", "nfs", "smb", "s3", "sftp"}
	given := []bool{from.Local != nil, from.Nfs != nil, from.Smb != nil, from.S3 != nil, from.Sftp != nil}
	v.need(slices.Contains(types, o.GetType()), "type", "%s is no type: use local, nfs, smb, s3 or sftp", quote(o.GetType()))
	for i, name := range types {
		v.need(!given[i] || name == o.GetType(), name, "an origin of type %s has no such settings: remove them, or change the type", o.GetType())
	}
	for i, name := range types {
		v.need(given[i] || name != o.GetType(), name, "an origin of type %s needs these settings", name)
	}
	switch o.GetType() {
	case "local":
		o.Local = &quoratev1.LocalOrigin{Path: v.path("local.path", from.GetLocal().GetPath(), wrongHostPath)}
	case "nfs":
		o.Nfs = &quoratev1.NfsOrigin{
			Path:   v.path("nfs.path", from.GetNfs().GetPath(), wrongHostPath),
			Marker: v.path("nfs.marker", from.GetNfs().GetMarker(), wrongRelativePath),
		}
	case "smb":
		o.Smb = v.smb(from.GetSmb())
	case "s3":
		o.S3 = v.s3(from.GetS3())
	case "sftp":
		o.Sftp = v.sftp(from.GetSftp())
	}
}

func (v *originChecker) smb(from *quoratev1.SmbOrigin) *quoratev1.SmbOrigin {
	s := &quoratev1.SmbOrigin{
		Address:        v.address("smb.address", from.GetAddress()),
		Share:          v.text("smb.share", from.GetShare()),
		Path:           v.path("smb.path", strings.Trim(from.GetPath(), "/"), wrongRelativePath),
		User:           v.text("smb.user", from.GetUser()),
		Domain:         v.text("smb.domain", from.GetDomain()),
		PasswordSecret: v.secret("smb.password_secret", from.GetPasswordSecret()),
		Connections:    v.connections("smb.connections", from.GetConnections()),
	}
	v.need(s.GetShare() != "" && !strings.ContainsAny(s.GetShare(), `/\`), "smb.share",
		"give the name of the share alone: its server goes into address, a directory into path")
	v.need(s.GetUser() != "", "smb.user", "a user is required: a guest's session can't be signed")
	v.need(s.GetPasswordSecret() != "", "smb.password_secret", "name the secret that holds the user's password")
	return s
}

func (v *originChecker) s3(from *quoratev1.S3Origin) *quoratev1.S3Origin {
	s := &quoratev1.S3Origin{
		Endpoint:        v.endpoint("s3.endpoint", from.GetEndpoint()),
		Bucket:          v.word("s3.bucket", from.GetBucket()),
		Prefix:          v.path("s3.prefix", strings.Trim(from.GetPrefix(), "/"), wrongRelativePath),
		Region:          v.word("s3.region", cmp.Or(from.GetRegion(), DefaultS3Region)),
		AccessKey:       v.text("s3.access_key", from.GetAccessKey()),
		SecretKeySecret: v.secret("s3.secret_key_secret", from.GetSecretKeySecret()),
		Authority:       from.GetAuthority(),
	}
	v.need((s.GetAccessKey() == "") == (s.GetSecretKeySecret() == ""), "s3.secret_key_secret",
		"give both access_key and secret_key_secret, or neither for a public bucket")
	if pem := s.GetAuthority(); pem != "" {
		v.need(len(pem) <= MaxTrustBytes, "s3.authority", "%d bytes are more than the %d allowed", len(pem), MaxTrustBytes)
		certificates := strings.Count(pem, "-----BEGIN CERTIFICATE-----")
		v.need(certificates > 0 && certificates == strings.Count(pem, "-----BEGIN "), "s3.authority",
			"give certificates in PEM, not the name of a file, and no key")
	}
	return s
}

func (v *originChecker) sftp(from *quoratev1.SftpOrigin) *quoratev1.SftpOrigin {
	s := &quoratev1.SftpOrigin{
		Address:        v.address("sftp.address", from.GetAddress()),
		Path:           v.path("sftp.path", from.GetPath(), wrongHostPath),
		User:           v.text("sftp.user", from.GetUser()),
		PasswordSecret: v.secret("sftp.password_secret", from.GetPasswordSecret()),
		KeySecret:      v.secret("sftp.key_secret", from.GetKeySecret()),
		KnownHosts:     v.knownHosts("sftp.known_hosts", from.GetKnownHosts()),
		Connections:    v.connections("sftp.connections", from.GetConnections()),
	}
	v.need(s.GetUser() != "", "sftp.user", "a user is required")
	v.need((s.GetPasswordSecret() == "") != (s.GetKeySecret() == ""), "sftp.key_secret", "give exactly one of password_secret and key_secret")
	return s
}

// knownHosts returns the lines that have keys: what ssh-keyscan prints has comments too.
func (v *originChecker) knownHosts(field string, texts []string) (keys []string) {
	bytes := 0
	for i, text := range texts {
		for line := range strings.SplitSeq(text, "\n") {
			words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' || r == '\r' })
			if len(words) == 0 || words[0][0] == '#' {
				continue
			}
			line, key := strings.Join(words, " "), 2
			if words[0] == "@cert-authority" || words[0] == "@revoked" {
				key++
			}
			// Every key begins with the length of its type, in four bytes.
			v.need(len(words) > key && strings.HasPrefix(words[key], "AAAA") && printable(line), fmt.Sprintf("%s[%d]", field, i),
				"give HOST TYPE KEY, as ssh-keyscan prints it")
			keys, bytes = append(keys, line), bytes+len(line)
		}
	}
	v.need(len(keys) > 0, field, "the server's key is required: give what ssh-keyscan prints")
	v.need(bytes <= MaxTrustBytes, field, "%d bytes are more than the %d allowed", bytes, MaxTrustBytes)
	return keys
}

func (v *originChecker) endpoint(field, url string) string {
	url = strings.TrimSuffix(url, "/")
	rest, ok := strings.CutPrefix(url, "https://")
	if !ok {
		rest, ok = strings.CutPrefix(url, "http://")
	}
	v.noLogin(field, url)
	v.need(ok && validAddress(rest), field, "give https://HOST[:PORT] or http://HOST[:PORT], without the bucket")
	return url
}

func (v *originChecker) address(field, address string) string {
	v.noLogin(field, address)
	v.need(validAddress(address), field, "give HOST or HOST:PORT, with an IPv6 address in brackets")
	return address
}

func (v *originChecker) noLogin(field, address string) {
	v.need(!strings.Contains(address, "@"), field,
		"it must hold no user or password: a secret goes into each member's origins.secrets, and its name into the origin")
}

// validAddress says whether a text is HOST or HOST:PORT.
func validAddress(address string) bool {
	if host, port, ok := splitPort(address); ok {
		return validHost(host) && validPort(port)
	}
	return validHost(address)
}

func (v *originChecker) secret(field, name string) string {
	v.need(name == "" || validID(name), field, "give the name of a secret in the members' origins.secrets, never the secret itself: %s", idForm)
	return name
}

func (v *fieldChecker) text(field, text string) string {
	v.need(len(text) <= MaxTextBytes && printable(text), field, "it must be at most %d bytes, without control characters", MaxTextBytes)
	return text
}

// word is for what goes into a URL or a signature as it is.
func (v *originChecker) word(field, word string) string {
	ok := word != "" && len(word) <= MaxTextBytes
	for i := range len(word) {
		c := word[i]
		ok = ok && (isLetter(c) || isDigit(c) || i > 0 && (c == '-' || c == '_' || c == '.'))
	}
	v.need(ok, field, "it must be 1 to %d letters, digits, '-', '_' and '.', beginning with a letter or digit", MaxTextBytes)
	return word
}

func (v *originChecker) connections(field string, n uint32) uint32 {
	v.need(n <= MaxOriginConnections, field, "it must be 1 to %d, or absent", MaxOriginConnections)
	return cmp.Or(n, DefaultOriginConnections)
}
