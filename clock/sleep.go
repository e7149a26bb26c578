package clock

import (
	"context"
	"time"
)

// Sleep waits for d, unless ctx ends first, and returns the error of ctx if that has ended.
func Sleep(ctx context.Context, d time.Duration) error {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}
