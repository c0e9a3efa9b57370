package fabric

import (
	"errors"
	"fmt"
	"net"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	lanPrefix = "198.19.0."
	// LANHost is the address of the calling process on a LAN. Its link has no limit.
	LANHost = lanPrefix + "254"
	// MaxLANHosts is the number of hosts that a LAN can hold.
	MaxLANHosts = 250
	// LANPayload is the part of a link's rate that is left for the payload of TCP.
	LANPayload = 1448.0 / 1514
)

// LAN is a switch whose hosts are network namespaces, each behind a full-duplex link. The kernel forwards and throttles
// the packets, so many hosts cost little CPU time. A LAN is not safe for concurrent use.
type LAN struct {
	bridge *netlink.Bridge
	hosts  []*lanHost
	routed bool
}

type lanHost struct {
	host
	inside *netlink.Handle
	// port is the switch's end of the link, and nic the host's.
	port, nic netlink.Link
}

// NewLAN creates a LAN without hosts. Call it in a private network namespace (see Isolate), which can hold one LAN.
func NewLAN() (*LAN, error) {
	l := &LAN{bridge: &netlink.Bridge{LinkAttrs: netlink.NewLinkAttrs()}}
	l.bridge.Name, l.bridge.HardwareAddr = "lan0", lanMAC(254)
	if err := netlink.LinkAdd(l.bridge); err != nil {
		return nil, fmt.Errorf("make a bridge: %w", err)
	}
	if err := errors.Join(netlink.AddrAdd(l.bridge, lanAddress(254)), netlink.LinkSetUp(l.bridge)); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

// NewRoutedLAN is NewLAN for measuring queueing delay. The switch routes, because a bridged packet stays charged to its
// socket, so that TCP would see the switch's queue and keep it short. The hosts use cubic, whatever the kernel's
// default is, and send bursts of two segments.
func NewRoutedLAN() (*LAN, error) {
	l, err := NewLAN()
	if err != nil {
		return nil, err
	}
	l.routed = true
	set := func(key, value string) error { return os.WriteFile("/proc/sys/net/ipv4/conf/"+key, []byte(value), 0) }
	err = errors.Join(set("lan0/forwarding", "1"), set("lan0/send_redirects", "0"), set("all/send_redirects", "0"))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("make the switch route: %w", err), l.Close())
	}
	return l, nil
}

func lanMAC(number int) net.HardwareAddr { return net.HardwareAddr{2, 0, 0, 0, 0, byte(number)} }

func lanAddress(number int) *netlink.Addr {
	return &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(fmt.Sprint(lanPrefix, number)), Mask: net.CIDRMask(24, 32)}}
}

// Add creates a host.
func (l *LAN) Add(name string) (Place, error) {
	number := len(l.hosts) + 1
	if number > MaxLANHosts {
		return Place{}, fmt.Errorf("make a host: a LAN has at most %d", MaxLANHosts)
	}
	h := &lanHost{host: host{name: name, ns: netns.None()}}
	l.hosts = append(l.hosts, h)
	if err := h.connect(l.bridge, number); err != nil {
		return Place{}, fmt.Errorf("host %s: %w", name, err)
	}
	if l.routed {
		if err := h.routeThroughSwitch(); err != nil {
			return Place{}, fmt.Errorf("host %s: route through the switch: %w", name, err)
		}
	}
	for k, other := range l.hosts[:number-1] {
		if err := errors.Join(h.addNeighbor(k+1), other.addNeighbor(number)); err != nil {
			return Place{}, fmt.Errorf("host %s: add a neighbor: %w", name, err)
		}
	}
	address := fmt.Sprintf("%s%d:%d", lanPrefix, number, firstPort)
	return Place{Listen: address, Advertise: address, Start: h.start}, nil
}

// connect creates the host's namespace and its link to the bridge.
func (h *lanHost) connect(bridge *netlink.Bridge, number int) error {
	err := onThread(func() error {
		here, err := netns.Get()
		if err != nil {
			return err
		}
		defer here.Close()
		h.ns, err = netns.New()
		return errors.Join(err, netns.Set(here))
	})
	if err != nil {
		return fmt.Errorf("make a network namespace: %w", err)
	}
	port := &netlink.Veth{
		LinkAttrs: netlink.NewLinkAttrs(),
		PeerName:  device, PeerHardwareAddr: lanMAC(number), PeerNamespace: netlink.NsFd(h.ns),
	}
	port.Name, port.MasterIndex = fmt.Sprint("port", number), bridge.Index
	if err := netlink.LinkAdd(port); err != nil {
		return fmt.Errorf("make a link: %w", err)
	}
	h.port = port
	if h.inside, err = netlink.NewHandleAt(h.ns, unix.NETLINK_ROUTE); err != nil {
		return err
	}
	if h.nic, err = h.inside.LinkByName(device); err != nil {
		return err
	}
	loopback := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "lo"}}
	return errors.Join(h.inside.AddrAdd(h.nic, lanAddress(number)), h.inside.LinkSetUp(h.nic),
		h.inside.LinkSetUp(loopback), netlink.LinkSetUp(port))
}

// addNeighbor adds a static ARP entry. By default, all namespaces together may have only 1,024 dynamic entries, which a
// full mesh of 33 hosts exceeds.
func (h *lanHost) addNeighbor(number int) error {
	return h.inside.NeighSet(&netlink.Neigh{
		LinkIndex: h.nic.Attrs().Index, State: netlink.NUD_PERMANENT,
		IP: lanAddress(number).IP, HardwareAddr: lanMAC(number),
	})
}

// routeThroughSwitch replaces the host's direct route to the LAN.
func (h *lanHost) routeThroughSwitch() error {
	return errors.Join(h.inside.LinkSetGSOMaxSegs(h.nic, 2), h.inside.RouteReplace(&netlink.Route{
		LinkIndex: h.nic.Attrs().Index, Dst: lanAddress(0).IPNet, Gw: net.ParseIP(LANHost),
		Flags: int(netlink.FLAG_ONLINK), Congctl: "cubic",
	}))
}

// Listen opens a TCP port on a host, for a server in the calling process.
func (l *LAN) Listen(name string) (listener net.Listener, err error) {
	err = l.enter(name, func(ip net.IP) (err error) {
		listener, err = net.ListenTCP("tcp", &net.TCPAddr{IP: ip})
		return err
	})
	return listener, err
}

// Dial connects from a host to a listener.
func (l *LAN) Dial(name string, to net.Addr) (conn net.Conn, err error) {
	err = l.enter(name, func(net.IP) (err error) {
		conn, err = net.Dial(to.Network(), to.String())
		return err
	})
	return conn, err
}

// enter calls fn in a host's network namespace, with the host's address.
func (l *LAN) enter(name string, fn func(net.IP) error) error {
	for k, h := range l.hosts {
		if h.name == name {
			return h.enter(func() error { return fn(lanAddress(k + 1).IP) })
		}
	}
	return fmt.Errorf("the LAN has no host %s", name)
}

// SetRate limits each direction of the existing hosts' links. A link queues 50 ms of packets in addition to a burst of
// 32 KiB. On a routed LAN, the queue holds 150 ms and the burst 2 ms.
func (l *LAN) SetRate(bitsPerSecond uint64) error {
	rate := bitsPerSecond / 8
	queue, burst := uint32(rate/20), uint32(32<<10)
	if l.routed {
		queue, burst = uint32(rate*150/1000), uint32(max(rate*2/1000, 4<<10)) // two segments must fit in a burst
	}
	bucket := func(link netlink.Link) netlink.Qdisc {
		return &netlink.Tbf{
			QdiscAttrs: netlink.QdiscAttrs{
				LinkIndex: link.Attrs().Index, Handle: netlink.MakeHandle(1, 0), Parent: netlink.HANDLE_ROOT,
			},
			Rate: rate, Limit: queue + burst, Buffer: netlink.Xmittime(rate, burst),
		}
	}
	var errs []error
	for _, h := range l.hosts {
		errs = append(errs, netlink.QdiscReplace(bucket(h.port)), h.inside.QdiscReplace(bucket(h.nic)))
	}
	return errors.Join(errs...)
}

// Close removes the LAN. The processes of its hosts must have ended.
func (l *LAN) Close() error {
	var errs []error
	for _, h := range l.hosts {
		if h.port != nil {
			errs = append(errs, netlink.LinkDel(h.port))
		}
		if h.inside != nil {
			h.inside.Close()
		}
		if h.ns.IsOpen() {
			errs = append(errs, h.ns.Close())
		}
	}
	return errors.Join(append(errs, netlink.LinkDel(l.bridge))...)
}
