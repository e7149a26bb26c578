package member

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	quoratev1 "quorate/proto/quorate/v1"
	"quorate/testkit"
)

// TestWallTimeIsShifted moves the wall time of a member's clock to and fro; its monotonic reading takes no notice.
func TestWallTimeIsShifted(t *testing.T) {
	file := filepath.Join(t.TempDir(), "offset")
	c := memberClock(file)
	if off := time.Until(c.Wall()); off.Abs() > time.Minute {
		t.Errorf("without a file the wall time is off by %v", off)
	}
	for text, want := range map[string]time.Duration{"1h\n": time.Hour, "-90m": -90 * time.Minute, "an hour": 0} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if off := time.Until(c.Wall()) - want; off.Abs() > time.Minute {
			t.Errorf("with %q the wall time is off by %v", text, off+want)
		}
		if c.Elapsed() > time.Minute {
			t.Errorf("with %q the monotonic reading is %v", text, c.Elapsed())
		}
	}
}

// TestShiftedWallTimeIsRecorded runs a member whose wall clock is hours ahead: what people ask it to change is recorded with that time, as what it changes by
// itself is.
func TestShiftedWallTimeIsRecorded(t *testing.T) {
	ctx, conn := serveAlone(t, func(s *Settings) {
		s.Clock.WallOffsetFile = filepath.Join(t.TempDir(), "offset")
		if err := os.WriteFile(s.Clock.WallOffsetFile, []byte("3h"), 0o600); err != nil {
			t.Fatal(err)
		}
	})
	resp, err := quoratev1.NewGateServiceClient(conn).RegisterInstance(ctx,
		&quoratev1.RegisterInstanceRequest{RequestId: "r1", Id: "i1", Session: "0123456789abcdef"}, grpc.WaitForReady(true))
	if err != nil {
		t.Fatal(err)
	}
	if off := time.Until(resp.GetInstance().GetRegisteredAt().AsTime()) - 3*time.Hour; off.Abs() > time.Minute {
		t.Errorf("the recorded time is off by %v", off+3*time.Hour)
	}
}

// serveAlone runs a group of one member, with other settings than those of dev, and connects to it.
func serveAlone(t *testing.T, edit func(*Settings)) (context.Context, *grpc.ClientConn) {
	t.Helper()
	s := devSettings(t, 1)[0]
	edit(s)
	run(t, s)
	ctx, stop := context.WithTimeout(t.Context(), testkit.Patience)
	t.Cleanup(stop)
	conn, err := grpc.NewClient(s.GRPC.Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return ctx, conn
}
