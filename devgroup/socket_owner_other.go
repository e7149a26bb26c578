//go:build !linux

package devgroup

import (
	"errors"
	"net"
)

func ownerOf(net.Conn, map[string]int) (string, error) { return "", errors.ErrUnsupported }
