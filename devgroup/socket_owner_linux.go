package devgroup

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
)

// ownerOf returns which of some processes has the other end of a connection from this machine, empty if none has.
func ownerOf(c net.Conn, processes map[string]int) (string, error) {
	inode, err := inodeOf(c.RemoteAddr(), c.LocalAddr())
	if err != nil {
		return "", err
	}
	for name, pid := range processes {
		if has(pid, inode) {
			return name, nil
		}
	}
	return "", nil
}

// diagRequest is inet_diag_req_v2 of man 7 sock_diag.
type diagRequest [56]byte

func (r *diagRequest) Len() int          { return len(r) }
func (r *diagRequest) Serialize() []byte { return r[:] } //nolint:misspell // The name is that of nl.NetlinkRequestData.

// inodeOf asks for the one socket that is connected from an IPv4 address to another. /proc/net/tcp
// takes the longer the more sockets the machine has, and netlink.SocketGet may return another one.
func inodeOf(from, to net.Addr) (uint32, error) {
	source, isTCP := from.(*net.TCPAddr)
	destination, isTCPToo := to.(*net.TCPAddr)
	if !isTCP || !isTCPToo {
		return 0, errors.New("no TCP connection")
	}
	r := diagRequest{syscall.AF_INET, syscall.IPPROTO_TCP}
	binary.BigEndian.PutUint16(r[8:], uint16(source.Port))
	binary.BigEndian.PutUint16(r[10:], uint16(destination.Port))
	copy(r[12:], source.IP.To4())
	copy(r[28:], destination.IP.To4())
	binary.NativeEndian.PutUint32(r[48:], nl.TCPDIAG_NOCOOKIE)
	binary.NativeEndian.PutUint32(r[52:], nl.TCPDIAG_NOCOOKIE)
	request := nl.NewNetlinkRequest(nl.SOCK_DIAG_BY_FAMILY, 0)
	request.AddData(&r)
	answers, err := request.Execute(syscall.NETLINK_INET_DIAG, nl.SOCK_DIAG_BY_FAMILY)
	if err != nil {
		return 0, err
	}
	// Offsets in inet_diag_msg.
	const state, inode = 1, 68
	if len(answers) != 1 || len(answers[0]) < inode+4 || answers[0][state] != netlink.TCP_ESTABLISHED {
		return 0, errors.New("the other end is closed")
	}
	return binary.NativeEndian.Uint32(answers[0][inode:]), nil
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
