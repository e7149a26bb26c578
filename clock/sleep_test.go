package clock

import (
	"context"
	"errors"
	"testing"
	"time"

	"quorate/testkit"
)

func TestSleepEndsWithItsTimeOrItsContext(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, step := range []struct {
			d, takes time.Duration
			want     error
		}{
			{-time.Second, 0, nil}, {time.Second, time.Second, nil},
			{time.Hour, 59 * time.Second, context.DeadlineExceeded}, {0, 0, context.DeadlineExceeded},
		} {
			began := time.Now()
			if err := Sleep(ctx, step.d); !errors.Is(err, step.want) || time.Since(began) != step.takes {
				t.Errorf("%+v: %v after %v", step, err, time.Since(began))
			}
		}
	})
}
