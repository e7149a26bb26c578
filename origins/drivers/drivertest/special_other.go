//go:build !linux

package drivertest

import (
	"net"
	"path/filepath"
)

// makeSpecial makes a socket, which every system has.
func makeSpecial(dir string) (names []string, err error) {
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: filepath.Join(dir, "socket")})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	return []string{"socket"}, l.Close()
}
