package node

import (
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/vishvananda/netlink"
)

const (
	nodeInterface = "node0"
	deadEnd       = "nowhere"
	dnsAddress    = "10.96.0.10"
)

// configureNetwork gives a node its address and a default route. The hub's leads nowhere, but lets programs find the
// address.
func configureNetwork(m member) error {
	route := &netlink.Route{Dst: &net.IPNet{IP: net.IPv4zero, Mask: net.CIDRMask(0, 32)}, Gw: m.gateway()}
	if m == hub {
		cable := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: deadEnd}, PeerName: nodeInterface}
		if err := errors.Join(netlink.LinkAdd(cable), netlink.LinkSetUp(cable)); err != nil {
			return fmt.Errorf("cannot make a pair of virtual interfaces: %w", err)
		}
		route.Gw, route.Scope = nil, netlink.SCOPE_LINK
	}
	return errors.Join(
		withLink("lo", netlink.LinkSetUp),
		startLink(nodeInterface, m.address(), route),
		os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0o644),
		os.WriteFile(bridgeFilterSysctl, []byte("1"), 0o644),
	)
}

// plug joins the hub and the network namespace of a worker's first process.
func plug(m member, process int) error {
	cable := netlink.NewVeth(netlink.NewLinkAttrs())
	cable.Name, cable.PeerName, cable.PeerNamespace = m.name(), nodeInterface, netlink.NsPid(process)
	if err := netlink.LinkAdd(cable); err != nil {
		return fmt.Errorf("cannot make the link to %s: %w", m.name(), err)
	}
	return connect(m)
}

func unplug(m member) error { return withLink(m.name(), netlink.LinkDel) }

func connect(m member) error {
	return startLink(m.name(), m.gateway(), &netlink.Route{Dst: m.pods(), Gw: m.address()})
}

func partition(m member) error { return withLink(m.name(), netlink.LinkSetDown) }

func startLink(name string, address net.IP, route *netlink.Route) error {
	return withLink(name, func(link netlink.Link) error {
		route.LinkIndex = link.Attrs().Index
		return errors.Join(
			netlink.AddrReplace(link, &netlink.Addr{IPNet: subnet(address)}),
			netlink.LinkSetUp(link),
			netlink.RouteReplace(route),
		)
	})
}

func withLink(name string, change func(netlink.Link) error) error {
	link, err := netlink.LinkByName(name)
	if err == nil {
		err = change(link)
	}
	if err != nil {
		return fmt.Errorf("interface %s: %w", name, err)
	}
	return nil
}
