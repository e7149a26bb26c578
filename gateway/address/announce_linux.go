package address

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// announce tells the network where the address is now, and then the former holder's clients that
// their connections are gone.
func (a Address) announce(former []connection) error {
	device, err := net.InterfaceByName(a.Interface)
	if err != nil {
		return err
	}
	switch {
	case len(device.HardwareAddr) != 6: // No Ethernet, and no neighbours that remember.
	case a.Prefix.Addr().Is4():
		err = gratuitousARP(device, a.Prefix.Addr())
	default:
		err = advertise(device, a.Prefix.Addr())
	}
	return needs("CAP_NET_RAW", "announce "+a.String(), errors.Join(err, tickle(device, a.Prefix.Addr(), former)))
}

// gratuitousARP broadcasts a request for the IP from the IP itself (RFC 5227 §2.3).
func gratuitousARP(device *net.Interface, ip netip.Addr) error {
	fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	// Closing a packet socket waits for the kernel for many milliseconds, in which clients wait too.
	defer func() { go unix.Close(fd) }() //nolint:errcheck // Nothing is lost.
	// Ethernet and IPv4, the lengths of their addresses, a request.
	header := []byte{0, 1, 8, 0, 6, 4, 0, 1}
	packet := slices.Concat(header, device.HardwareAddr, ip.AsSlice(), make([]byte, 6), ip.AsSlice())
	return unix.Sendto(fd, packet, 0, &unix.SockaddrLinklayer{
		Protocol: binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP)),
		Ifindex:  device.Index, Halen: 6, Addr: [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff},
	})
}

// advertise sends all nodes a neighbour advertisement that overrides what they know (RFC 4861 §7.2.6).
func advertise(device *net.Interface, ip netip.Addr) error {
	fd, err := rawSocket(device, ip, unix.IPPROTO_ICMPV6)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // Nothing is lost.
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255); err != nil {
		return err
	}
	const advertisement, override, targetLinkAddress = 136, 0x20, 2
	header := []byte{advertisement, 0, 0, 0, override, 0, 0, 0} // The kernel fills in the checksum.
	packet := slices.Concat(header, ip.AsSlice(), []byte{targetLinkAddress, 1}, device.HardwareAddr)
	return unix.Sendto(fd, packet, 0, socketAddress(device, netip.IPv6LinkLocalAllNodes()))
}

// tickle sends each client an ACK that is out of its window. The client answers with one that has
// the right numbers (RFC 9293 §3.10.7.4), and this kernel, which knows no such connection, answers
// that with a reset that the client believes.
func tickle(device *net.Interface, ip netip.Addr, former []connection) error {
	if len(former) == 0 {
		return nil
	}
	fd, err := rawSocket(device, ip, unix.IPPROTO_TCP)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // Nothing is lost.
	for _, c := range former {
		// A client that is out of reach is no fault of this server's.
		_ = unix.Sendto(fd, bareACK(netip.AddrPortFrom(ip, c.port), c.client), 0, socketAddress(device, c.client.Addr()))
	}
	return nil
}

// bareACK is a TCP segment with the numbers 0.
func bareACK(from, to netip.AddrPort) []byte {
	const length, ack = 20, 0x10
	segment := make([]byte, length)
	binary.BigEndian.PutUint16(segment, from.Port())
	binary.BigEndian.PutUint16(segment[2:], to.Port())
	segment[12], segment[13], segment[14] = length/4<<4, ack, 0xff
	// The pseudo-headers of IPv4 and IPv6 have the same sum but for the addresses.
	sum := uint32(unix.IPPROTO_TCP + length)
	for word := range slices.Chunk(slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice(), segment), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(segment[16:], ^uint16(sum))
	return segment
}

// rawSocket sends from the IP.
func rawSocket(device *net.Interface, ip netip.Addr, protocol int) (int, error) {
	family := unix.AF_INET6
	if ip.Is4() {
		family = unix.AF_INET
	}
	fd, err := unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol)
	if err != nil {
		return 0, err
	}
	if ip.Is6() {
		// It is tentative for a moment after it was added, also without detection of duplicates.
		err = unix.SetsockoptInt(fd, unix.SOL_IPV6, unix.IPV6_FREEBIND, 1)
	}
	if err = errors.Join(err, unix.Bind(fd, socketAddress(device, ip))); err != nil {
		return 0, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

func socketAddress(device *net.Interface, ip netip.Addr) unix.Sockaddr {
	if ip.Is4() {
		return &unix.SockaddrInet4{Addr: ip.As4()}
	}
	return &unix.SockaddrInet6{Addr: ip.As16(), ZoneId: uint32(device.Index)}
}
