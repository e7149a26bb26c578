//go:build !linux

package source

import (
	"syscall"
	"time"
)

// Elsewhere only a process that runs or ends can take bytes back from the kernel, by closing.

func giveUpAfter(syscall.RawConn, time.Duration) error { return nil }

func disconnect(syscall.RawConn) {}

func acknowledged(syscall.RawConn) bool { return false }
