package address

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func (a Address) link() (netlink.Link, error) {
	link, err := netlink.LinkByName(a.Interface)
	if err != nil {
		return nil, fmt.Errorf("address.interface: this machine has no %q (`ip link` lists them): %w", a.Interface, err)
	}
	return link, nil
}

func (a Address) request() *netlink.Addr {
	ip := a.Prefix.Addr()
	return &netlink.Addr{IPNet: &net.IPNet{IP: ip.AsSlice(), Mask: net.CIDRMask(a.Prefix.Bits(), ip.BitLen())}}
}

// foreign says whether the interface has the IP from somebody else. Ours has a lifetime and is
// deprecated from the start, which also keeps connections of this machine from coming from it.
func (a Address) foreign(link netlink.Link) (bool, error) {
	list, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
		return false, fmt.Errorf("list the addresses of %s: %w", a.Interface, err)
	}
	for _, has := range list {
		if ip, _ := netip.AddrFromSlice(has.IP); ip.Unmap() == a.Prefix.Addr() {
			return has.Flags&(unix.IFA_F_PERMANENT|unix.IFA_F_DEPRECATED) != unix.IFA_F_DEPRECATED, nil
		}
	}
	return false, nil
}

// put adds the address, or renews it, for so many seconds.
func (a Address) put(seconds int) error {
	link, err := a.link()
	if err != nil {
		return err
	}
	if foreign, err := a.foreign(link); err != nil {
		return err
	} else if foreign {
		return fmt.Errorf("address.ip: %s is this machine's own; the set needs one that nobody has", a)
	}
	request := a.request()
	request.ValidLft = seconds
	if a.Prefix.Addr().Is6() {
		request.Flags = unix.IFA_F_NODAD // The right says that nobody else has it, a second sooner.
	}
	return needs("CAP_NET_ADMIN", "add "+a.String(), netlink.AddrReplace(link, request))
}

// Remove takes the address off its interface, if it is there and was put there by a Keeper.
func (a Address) Remove() error {
	link, err := a.link()
	if err != nil {
		return err
	}
	if foreign, err := a.foreign(link); err != nil || foreign {
		return err
	}
	if err := netlink.AddrDel(link, a.request()); !errors.Is(err, unix.EADDRNOTAVAIL) {
		return needs("CAP_NET_ADMIN", "remove "+a.String(), err)
	}
	return nil
}

// needs names the capability where its lack is the error.
func needs(capability, what string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("%s: %w: the member needs %s (systemd: AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW)", what, err, capability)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// listen opens a port at the address, also while another server has it.
func (a Address) listen(port uint16) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) (err error) {
		return errors.Join(raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_FREEBIND, 1) }), err)
	}}
	return config.Listen(context.Background(), "tcp", netip.AddrPortFrom(a.Prefix.Addr(), port).String())
}

// Mute keeps all that a socket has yet to send on this machine. Removing the address is not enough:
// IPv6 goes on sending from an address that is gone.
func Mute(fd int) error { return unix.BindToDevice(fd, "lo") }
