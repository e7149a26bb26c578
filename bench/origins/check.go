package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/origins/testbed"
	quoratev1 "quorate/proto/quorate/v1"
)

// measureCheck has S3 origins, of which one is on a server that is stopped by SIGSTOP. All have
// failed before, so each shows its check by becoming healthy. rclone checks nothing.
func measureCheck(ctx context.Context, s *site) error {
	dir, _, err := s.backends()
	if err != nil {
		return err
	}
	var servers [2]*testbed.Server
	for i := range servers {
		if servers[i], err = testbed.S3(dir); err != nil {
			return err
		}
		s.closers = append(s.closers, servers[i].Close)
	}
	works, hangs := servers[0], servers[1]
	origins := []*quoratev1.Origin{hangs.Origin("a-hangs")}
	for len(origins) < s.origins {
		origins = append(origins, works.Origin(fmt.Sprint("works-", len(origins))))
	}
	for _, o := range origins {
		o.Health = &quoratev1.OriginHealthSettings{Interval: durationpb.New(time.Hour)}
	}
	if err := s.startMember(ctx, origins, works, hangs); err != nil {
		return err
	}
	check := func(want int) error {
		_, err := s.files.CheckOrigins(ctx, &quoratev1.CheckOriginsRequest{})
		if n, countErr := s.healthy(ctx); err != nil || countErr != nil || n != want {
			return errors.Join(fmt.Errorf("%d origins are healthy after a check, and not %d", n, want), err, countErr)
		}
		return nil
	}
	works.Kill()
	hangs.Kill()
	if err := errors.Join(check(0), works.Restart(), hangs.Restart()); err != nil {
		return err
	}
	hangs.Pause()
	began, checked := time.Now(), make(chan error, 1)
	go func() { checked <- check(s.origins - 1) }()
	if err := s.awaitHealthy(ctx, s.origins-1); err != nil {
		return err
	}
	// Beyond the timeout of a check, they may have waited for the one that hangs.
	s.result(fmt.Sprintf("check_%d_while_one_hangs", s.origins-1), millis(time.Since(began)), "ms", floor{limit: 5000})
	if err := <-checked; err != nil {
		return err
	}
	s.result("check_of_the_one_that_hangs", millis(time.Since(began)), "ms")
	return nil
}
