// Package address keeps the one IP address of a set at the server that has the right.
//
// A [Keeper] follows the right (keeper.go). With it, the address is put on its interface and
// announced, and the clients of the former holder are told that their connections are gone
// (announce_linux.go); they are known since each holder tells its peers of them (peers.go). Before
// the right ends the address is removed, and its connections fall silent (clients.go).
//
// Three parties remove it, each if those before fail: the Keeper, the [Guard], which is another
// process, and the kernel, by the address's lifetime.
package address

import (
	"fmt"
	"net/netip"
)

// Address is an IP address on an interface. The zero value is none.
type Address struct {
	Prefix    netip.Prefix
	Interface string
}

// Parse reads an address with the length of its prefix.
func Parse(ip, device string) (Address, error) {
	prefix, err := netip.ParsePrefix(ip)
	if err != nil {
		return Address{}, fmt.Errorf("address.ip: %q is not like 10.0.0.50/24", ip)
	}
	return Address{Prefix: prefix, Interface: device}, nil
}

// IsZero says whether there is no address.
func (a Address) IsZero() bool { return !a.Prefix.IsValid() }

func (a Address) String() string { return a.Prefix.String() + " on " + a.Interface }
