//go:build !linux

package address

import (
	"errors"
	"net"
)

var errNotLinux = errors.New("address: only members on Linux can hold a set's address")

func (Address) put(int) error                       { return errNotLinux }
func (Address) listen(uint16) (net.Listener, error) { return nil, errNotLinux }
func (Address) announce([]connection) error         { return errNotLinux }

// Remove fails: it takes Linux.
func (Address) Remove() error { return errNotLinux }

// Mute fails: it takes Linux.
func Mute(int) error { return errNotLinux }
