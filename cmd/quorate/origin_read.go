package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/client"
	quoratev1 "quorate/proto/quorate/v1"
)

// errEndedEarly is a stream that ended without saying that it is complete.
var errEndedEarly = status.Error(codes.Unavailable, "the member ended the stream early")

// streamAt is one try of a stream at one member. It calls progress whenever it got further.
type streamAt func(ctx context.Context, files quoratev1.FileServiceClient, progress func()) error

// atAnyMember runs a stream at one member after another until it ends well, fails for good, or got
// no further for --timeout. Lost is told of a member that fails after it made progress.
func (c *connection) atAnyMember(ctx context.Context, stream streamAt, lost func(endpoint string, err error)) error {
	var failure *remoteError
	var failingSince time.Time
	pause, tries := c.pause, 0
	for at := int(c.current.Load()); ; at = (at + 1) % len(c.members) {
		err := reach(ctx, c.members[at])
		reached, progressed := err == nil, false
		if reached {
			c.current.Store(int64(at))
			streaming, cancel := context.WithCancel(ctx)
			err = stream(streaming, quoratev1.NewFileServiceClient(c.members[at]), func() { progressed = true })
			cancel()
		}
		if err != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if _, remote := status.FromError(err); err == nil || !remote {
			return err
		}
		latest := &remoteError{endpoint: c.endpoints[at], unreached: !reached, err: err}
		if judge(reached, err) == final {
			return latest
		}
		if progressed {
			lost(c.endpoints[at], err)
		}
		if progressed || failure == nil {
			failure, failingSince, pause, tries = latest, time.Now(), c.pause, 0
		} else if answered(err) || !answered(failure.err) && (reached || failure.unreached) {
			failure = latest
		}
		if tries++; tries%len(c.members) != 0 {
			continue
		}
		nobody := failure.unreached && tries == maxUnreachedRounds*len(c.members)
		if nobody || originsAreSilent(failure.err) || time.Since(failingSince) > c.timeout {
			return failure
		}
		if !sleep(ctx, pause) {
			return ctx.Err()
		}
		pause = min(2*pause, maxPause)
	}
}

// fileRead is a read that outlives its streams: its request always says where to go on, and in which version.
type fileRead struct {
	request *quoratev1.ReadFileRequest
	// begin gets the file's description, once, and returns where the bytes go and how many of them it has already.
	begin func(*quoratev1.FileInfo) (to io.Writer, has int64, err error)
	// clear, if it is not nil, makes room on standard error for a line.
	clear func()

	info    *quoratev1.FileInfo
	to      io.Writer
	end     int64
	trailer *quoratev1.ReadTrailer
}

func (o *options) readFile(ctx context.Context, group *connection, r *fileRead) error {
	return group.atAnyMember(ctx, r.stream, func(endpoint string, err error) {
		if r.clear != nil {
			r.clear()
		}
		o.say("%s: the read at %s broke, and goes on at byte %d: %s", shownName(r.request.GetPath()), endpoint, r.request.GetOffset(),
			singleLine(status.Convert(err).Message()))
	})
}

func (r *fileRead) stream(ctx context.Context, files quoratev1.FileServiceClient, progress func()) error {
	streaming, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := files.ReadFile(streaming, r.request, client.ReuseFileBuffer())
	for err == nil {
		var message *quoratev1.ReadFileResponse
		if message, err = stream.Recv(); err != nil {
			break
		}
		switch part := message.GetPart().(type) {
		case *quoratev1.ReadFileResponse_File:
			var moved bool
			if moved, err = r.described(part.File); moved {
				cancel()
				return r.stream(ctx, files, progress)
			}
		case *quoratev1.ReadFileResponse_Data:
			err = r.write(part.Data)
			progress()
		case *quoratev1.ReadFileResponse_Trailer:
			if r.trailer = part.Trailer; r.info == nil || r.request.GetOffset() < r.end {
				return errEndedEarly
			}
			return nil
		}
	}
	if errors.Is(err, io.EOF) {
		return errEndedEarly
	}
	return err
}

// described takes the first message of a stream. Moved says that the read is to begin elsewhere.
func (r *fileRead) described(info *quoratev1.FileInfo) (moved bool, err error) {
	if r.info != nil {
		return false, nil
	}
	r.info, r.end, r.request.Version = info, info.GetSize(), info.GetVersion()
	if length := r.request.GetLength(); length > 0 && length < r.end-r.request.GetOffset() {
		r.end = r.request.GetOffset() + length
	}
	var has int64
	if r.to, has, err = r.begin(info); err != nil {
		return false, err
	}
	r.advance(has)
	return has > 0, nil
}

func (r *fileRead) write(data []byte) error {
	if r.info == nil || int64(len(data)) > r.end-r.request.GetOffset() {
		return &serverError{errors.New("the member sent more bytes than it announced")}
	}
	if _, err := r.to.Write(data); err != nil {
		return err
	}
	r.advance(int64(len(data)))
	return nil
}

func (r *fileRead) advance(bytes int64) {
	r.request.Offset += bytes
	if r.request.Length = r.end - r.request.GetOffset(); r.request.GetLength() <= 0 {
		// A length of 0 would ask for the rest of the file.
		r.request.Offset, r.request.Length = r.info.GetSize(), 0
	}
}

// knownSum is the SHA-256 that the whole file must have, or empty.
func (r *fileRead) knownSum() string {
	if sum := r.info.GetSha256(); sum != "" {
		return sum
	}
	return r.trailer.GetSha256()
}

// checkSum compares the sum of all bytes of the file with the known one.
func (r *fileRead) checkSum(sum hash.Hash) error {
	if got, want := fmt.Sprintf("%x", sum.Sum(nil)), r.knownSum(); want != "" && got != want {
		return &serverError{fmt.Errorf("the bytes of %s have the SHA-256 %s, and should have %s", shownName(r.info.GetPath()), got, want)}
	}
	return nil
}

// warn says so if the copy is stale.
func (r *fileRead) warn(o *options) {
	if r.info.GetStale() || r.trailer.GetStale() {
		age := r.info.GetAge()
		if r.trailer.GetStale() {
			age = r.trailer.GetAge()
		}
		o.say("%s is stale: no origin answers, and this is the copy of %s ago", shownName(r.info.GetPath()), ageText(age))
	}
}

// staleChoice is the flag --stale.
type staleChoice int32

const refuseStale staleChoice = 2

func addStaleChoice(cmd *cobra.Command, stale *staleChoice) {
	addChoice(cmd, "stale", stale, []string{"serve", "refuse"}, "what to do with a cached copy when no origin answers; the first is the default")
}

func newOriginCat(o *options) *cobra.Command {
	cmd := o.pathVerb("cat PATH", "Print a file, or a range of it")
	cmd.Long = `Cat writes the bytes of one version to standard output, and goes on at another member if one is lost. That a copy is stale is said on
standard error. The bytes are written as they come, so a script must look at the exit code.`
	cmd.Example = `  quorate origin cat /recipes/today.xml --stale=refuse
  quorate origin cat /firmware/plc.bin --offset 512 --length 64 | od -c`
	request, flags := &quoratev1.ReadFileRequest{}, cmd.Flags()
	flags.Int64Var(&request.Offset, "offset", 0, "begin at byte `N`, counted from 0")
	flags.Int64Var(&request.Length, "length", 0, "print at most `N` bytes (default: up to the end)")
	addFreshFlag(cmd, &request.Fresh)
	var stale staleChoice
	addStaleChoice(cmd, &stale)
	cmd.RunE = o.withPath(func(ctx context.Context, c originClients, path string, _ []string) error {
		switch {
		case request.GetOffset() < 0:
			return fmt.Errorf("--offset: must be 0 or more, got %d", request.GetOffset())
		case flags.Changed("length") && request.GetLength() <= 0:
			return fmt.Errorf("--length: must be 1 or more, got %d; leave it out to read up to the end", request.GetLength())
		}
		request.Path, request.RefuseStale = path, stale == refuseStale
		var sum hash.Hash
		r := &fileRead{request: request, begin: func(info *quoratev1.FileInfo) (io.Writer, int64, error) {
			if info.GetSha256() == "" || request.GetOffset() > 0 || request.GetLength() > 0 {
				return o.std.out, 0, nil
			}
			sum = sha256.New()
			return io.MultiWriter(o.std.out, sum), 0, nil
		}}
		if err := o.readFile(ctx, c.group, r); err != nil {
			return err
		}
		if r.warn(o); sum == nil {
			return nil
		}
		return r.checkSum(sum)
	})
	return cmd
}
