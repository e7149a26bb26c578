//go:build !linux

package guard

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"syscall"
	"time"
)

const supported = false

var errNotLinux = errors.New("the guard runs on Linux only")

type process struct{}

func startProcess([]string) (*process, error)   { return nil, errNotLinux }
func (*process) wait(context.Context) error     { return errNotLinux }
func (*process) kill()                          {}
func (*process) send(order, syscall.Conn) error { return errNotLinux }
func monotonic() time.Duration                  { return 0 }

// Run fails: it takes Linux.
func Run(*os.File, *slog.Logger) error { return errNotLinux }
