package adapter

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	quoratev1 "quorate/proto/quorate/v1"
)

const (
	// maxChunkBytes keeps a chunk well below what a member takes.
	maxChunkBytes = 256 << 10
	// chunkTimeout is how long a member may take for a chunk before the stream is given up.
	chunkTimeout = 10 * time.Second
)

// registration is one that is under way.
type registration struct {
	chunks []*quoratev1.RegisterDevicesRequest
	// answers are those of the first chunks.
	answers []*quoratev1.RegisterDevicesResponse
}

// Register tells the group of all devices that the adapter has: others that the group knows stay,
// at NONE. A stream that breaks is resumed behind the last chunk that was acknowledged. Where a
// newer registration has begun meanwhile, the error has the reason client.ReasonStaleRegistration.
// A device without a level keeps the one last reported here; if there is none it counts as Complete.
func (a *Adapter) Register(ctx context.Context, devices []*quoratev1.DeviceRegistration) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := &registration{chunks: a.chunks(devices)}
	if err := a.persist(ctx, "register", func() error { return r.resume(ctx, a.group) }); err != nil {
		return err
	}
	known := make(map[string]*device, len(devices))
	var heard []string
	for i, chunk := range r.chunks {
		for j, registered := range chunk.GetDevices() {
			id, birth := registered.GetId(), r.answers[i].GetBirths()[j]
			d := a.devices[id]
			if d == nil || d.birth != birth {
				d = &device{birth: birth, level: Complete}
			}
			if known[id] = d; registered.GetLevel() != 0 && d.report(registered.GetLevel()) {
				heard = append(heard, id)
			}
		}
	}
	a.devices, a.registered = known, r.answers[len(r.answers)-1].GetHeader().GetRevision()
	return a.sendHeartbeats(ctx, heard)
}

// chunks divides devices. Each chunk keeps its request id, so that the first, if it is sent again,
// begins no second registration.
func (a *Adapter) chunks(devices []*quoratev1.DeviceRegistration) (chunks []*quoratev1.RegisterDevicesRequest) {
	for id := rand.Text(); len(chunks) == 0 || len(devices) > 0; {
		n := 0
		for size := 0; n < min(len(devices), maxBatch) && size < maxChunkBytes; n++ {
			size += proto.Size(devices[n])
		}
		chunks = append(chunks, &quoratev1.RegisterDevicesRequest{
			RequestId: fmt.Sprint(id, "-", len(chunks)), Adapter: a.name, Devices: devices[:n],
			Registration: &quoratev1.RegistrationChunk{Chunk: uint32(len(chunks)), Last: n == len(devices)},
		})
		devices = devices[n:]
	}
	return chunks
}

// resume sends, on one stream, the chunks that have no answer yet.
func (r *registration) resume(ctx context.Context, group quoratev1.DeviceServiceClient) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	late := time.AfterFunc(chunkTimeout, cancel)
	defer late.Stop()
	stream, err := group.StreamRegistration(ctx)
	if err != nil {
		return err
	}
	for _, chunk := range r.chunks[len(r.answers):] {
		if len(r.answers) > 0 {
			chunk.Registration.Number = r.answers[0].GetRegistration().GetNumber()
		}
		// After io.EOF it is Recv that tells why.
		if err := stream.Send(&quoratev1.StreamRegistrationRequest{Request: chunk}); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		answer, err := stream.Recv()
		if err != nil {
			return err
		}
		r.answers = append(r.answers, answer.GetResponse())
		late.Reset(chunkTimeout)
	}
	// All is acknowledged. An orderly end only keeps the member from counting the call as canceled.
	if stream.CloseSend() == nil {
		_, _ = stream.Recv()
	}
	return nil
}
