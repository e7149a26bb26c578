package traffic

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"quorate/client"
	"quorate/jepsen/history"
	quoratev1 "quorate/proto/quorate/v1"
)

// consumer follows WatchDevices. A history has the list that it began with as the note
// "devices_listed", and each message as "devices_changed".
const consumer = "device-consumer"

// consume watches at one member for a while, from where the last call ended. It lists the devices
// only at first, and when the changes that it needs are no longer kept.
func (f *fleet) consume(ctx context.Context, r *rand.Rand, lives time.Duration) {
	if f.next == 0 {
		answer, err := f.list(ctx, consumer, r)
		if err != nil {
			return
		}
		f.Log.Mark(history.Mark{Kind: "note", Text: "devices_listed"}, encode(answer))
		f.next = answer.GetHeader().GetRevision() + 1
	}
	ctx, cancel := context.WithTimeout(ctx, lives)
	defer cancel()
	i := r.IntN(len(f.direct))
	stream, err := quoratev1.NewDeviceServiceClient(f.direct[i]).WatchDevices(ctx, &quoratev1.WatchDevicesRequest{FromRevision: f.next})
	for err == nil {
		var message *quoratev1.WatchDevicesResponse
		if message, err = stream.Recv(); err != nil {
			break
		}
		f.Log.Mark(history.Mark{Kind: "note", Member: f.shape.members[i].ID, Text: "devices_changed"}, encode(message))
		f.next = max(f.next, message.GetHeader().GetRevision()+1)
	}
	if client.ReasonOf(err) == client.ReasonCompacted {
		f.next = 0
	}
}

// final reads all devices, and lets the consumer go on to the revision of that answer.
func (f *fleet) final(ctx context.Context, as string) error {
	ctx, cancel := context.WithTimeout(ctx, toldLimit)
	defer cancel()
	r := f.random(as)
	answer, err := f.list(ctx, as, r)
	if err != nil {
		return err
	}
	for last := answer.GetHeader().GetRevision(); f.next <= last; f.consume(ctx, r, time.Second) {
		if !Rest(ctx, repeatPause) {
			return fmt.Errorf("%s was told nothing from revision %d on, and %d is committed", consumer, f.next, last)
		}
	}
	return nil
}
