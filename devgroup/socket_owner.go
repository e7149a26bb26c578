package devgroup

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"github.com/vishvananda/netlink"
)

// ownerOf returns which of some processes has the other end of a connection from this machine, empty if none has. It asks for the one socket
// (man 7 sock_diag): /proc/net/tcp takes the longer the more sockets the machine has, and misses rows when others close meanwhile.
func ownerOf(c net.Conn, processes map[string]int) (string, error) {
	socket, err := netlink.SocketGet(c.RemoteAddr(), c.LocalAddr())
	if err != nil {
		return "", err
	}
	if socket.INode == 0 {
		return "", errors.New("the other end is closed")
	}
	for name, pid := range processes {
		if has(pid, socket.INode) {
			return name, nil
		}
	}
	return "", nil
}

func has(pid int, inode uint32) bool {
	folder, socket := fmt.Sprintf("/proc/%d/fd", pid), fmt.Sprintf("socket:[%d]", inode)
	entries, err := os.ReadDir(folder)
	if err != nil {
		return false
	}
	for _, e := range entries {
		if link, err := os.Readlink(filepath.Join(folder, e.Name())); err == nil && link == socket {
			return true
		}
	}
	return false
}
