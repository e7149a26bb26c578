package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	quoratev1 "quorate/proto/quorate/v1"
)

func newRun(o *options) *cobra.Command {
	var set string
	cmd := &cobra.Command{
		Use:   "run --set SET -- PROGRAM [ARGUMENT...]",
		Short: "Run a program only while this machine's member has the right to serve",
		Long: `Run is for collectors that must not run twice. Start it once beside each server of a set, with that member as --addr.
The program starts where the right to serve is, and has ended before the next one starts: it gets SIGTERM, and SIGKILL
within 2 s. If the program ends by itself, so does this command.`,
		Example: "  quorate run --addr 127.0.0.1:7101 --set line-a -- telegraf --config /etc/telegraf.conf",
		Args:    cobra.MinimumNArgs(1),
	}
	cmd.Flags().SetInterspersed(false)
	cmd.Flags().StringVar(&set, "set", "", "the redundant `SET` that the member is in")
	must(cmd.MarkFlagRequired("set"))
	cmd.RunE = func(cmd *cobra.Command, words []string) error {
		if len(o.endpoints) != 1 {
			return fmt.Errorf("--addr: name this machine's member alone, not %d", len(o.endpoints))
		}
		if _, err := exec.LookPath(words[0]); err != nil {
			return err
		}
		member, err := o.connect()
		if err != nil {
			return err
		}
		defer member.Close()
		service := quoratev1.NewServingServiceClient(member)
		first, err := service.GetRight(cmd.Context(), &quoratev1.GetRightRequest{})
		if err != nil {
			return err
		}
		id := first.GetHeader().GetMember()
		if first.GetSet() != set && first.GetHeader().GetGeneration() != 0 {
			return &unmetError{fmt.Sprintf("--set: member %s is not in set %q; see `quorate topology get`", id, set)}
		}
		r := &runner{
			start: func() (program, error) { return startProgram(words, o.std) },
			say:   func(text string) { _, _ = fmt.Fprintf(o.std.err, "quorate run: %s: %s\n", id, text) },
			ask: func(ctx context.Context) (time.Duration, error) {
				answer, err := service.GetRight(ctx, &quoratev1.GetRightRequest{Set: set})
				if answer.GetHeader().GetMember() != id {
					return 0, err
				}
				return answer.GetHeldFor().AsDuration(), nil
			},
		}
		return r.run(cmd.Context())
	}
	return cmd
}

// child is a program in a process group of its own.
type child struct {
	pid  int
	done chan struct{}
	err  error
}

func startProgram(words []string, std streams) (program, error) {
	c, started := &child{done: make(chan struct{})}, make(chan error)
	go func() {
		// The kernel kills the program if the thread that started it ends (prctl(2), PR_SET_PDEATHSIG).
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		defer close(c.done)
		cmd := exec.Command(words[0], words[1:]...)
		cmd.Stdout, cmd.Stderr, cmd.SysProcAttr, cmd.WaitDelay = std.out, std.err, childAttributes(), runPoll
		if err := cmd.Start(); err != nil {
			started <- err
			return
		}
		c.pid = cmd.Process.Pid
		started <- nil
		if err := cmd.Wait(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
			c.err = fmt.Errorf("%s: %w", words[0], err)
		}
	}()
	return c, <-started
}

func (c *child) signal(s syscall.Signal) { _ = syscall.Kill(-c.pid, s) } // It may have ended.
func (c *child) ended() <-chan struct{}  { return c.done }
func (c *child) result() error           { return c.err }
