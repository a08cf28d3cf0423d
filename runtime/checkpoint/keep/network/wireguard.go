package network

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// ErrWireGuard matches the error about a WireGuard interface that was not restored.
var ErrWireGuard = errors.New("failed to restore the WireGuard interface")

const wireGuardKind = "wireguard"

// sessionLifetime is the time after a handshake at which WireGuard stops using its keys.
const sessionLifetime = 3 * time.Minute

// wireGuard is the configuration of a WireGuard interface. It holds secrets, so it must never be logged.
type wireGuard struct {
	PrivateKey wgtypes.Key // zero: none
	Port, Mark int
	Peers      []peer
}

// peer is a peer of a WireGuard interface.
type peer struct {
	PublicKey    wgtypes.Key
	PresharedKey wgtypes.Key    `json:",omitzero"`
	Endpoint     netip.AddrPort `json:",omitzero"`
	AllowedIPs   []netip.Prefix `json:",omitempty"`
	Keepalive    time.Duration  `json:",omitzero"`
	Session      time.Time      `json:",omitzero"` // the start of its session; zero: it had none
}

// UsesWireGuard reports whether the current network namespace has a WireGuard interface.
func UsesWireGuard() (uses bool, err error) {
	err = retryInterrupted(func() error {
		all, err := readInterfaces()
		uses = slices.ContainsFunc(all, func(i iface) bool { return i.Kind == wireGuardKind })
		return err
	})
	return uses, err
}

func withWireGuard(f func(*wgctrl.Client) error) error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	return f(client)
}

// chargePeers charges the peers of an interface to bound, because wgctrl does not limit what it reads.
func chargePeers(i iface, bound *budget.Budget) error {
	family, err := netlink.GenlFamilyGet(unix.WG_GENL_NAME)
	if err != nil {
		return err
	}
	header := []byte{unix.WG_CMD_GET_DEVICE, unix.WG_GENL_VERSION, 0, 0}
	request := append(header, attr(unix.WGDEVICE_A_IFINDEX, nl.Uint32Attr(i.Index))...)
	return Dump(unix.NETLINK_GENERIC, int(family.ID), request, func(m []byte) error {
		return bound.Spend("the WireGuard peers", len(m))
	})
}

// readWireGuard returns the configuration of an interface, or describes why it cannot be recreated.
func readWireGuard(i iface, bound *budget.Budget) (w *wireGuard, obstacle string, err error) {
	if err := chargePeers(i, bound); err != nil {
		return nil, "", err
	}
	err = withWireGuard(func(client *wgctrl.Client) error {
		device, err := client.Device(i.Name)
		if err == nil {
			w = newWireGuard(device, time.Now())
		}
		return err
	})
	if err != nil {
		return nil, "", fmt.Errorf("failed to read the WireGuard interface %s: %w", i.Name, err)
	}
	if what := w.unsupported(); what != "" {
		return nil, i.wireGuardWith(what), nil
	}
	if i.Flags&unix.IFF_UP == 0 {
		return w, "", nil
	}
	// A listening socket of WireGuard is in the namespace that created the interface, even if that has moved since.
	address := fmt.Appendf(nil, ": 00000000:%04X ", w.Port)
	listens := false
	err = proc.Lines("/proc/thread-self/net/udp", func(line []byte) error {
		listens = listens || bytes.Contains(line, address)
		return nil
	})
	if err != nil {
		return nil, "", err
	}
	if !listens {
		return nil, i.wireGuardWith(foreignSocket), nil
	}
	return w, "", nil
}

const foreignSocket = "its socket in another network namespace"

func (i iface) wireGuardWith(what string) string {
	return fmt.Sprintf("the WireGuard interface %s with %s", i.Name, what)
}

func newWireGuard(device *wgtypes.Device, now time.Time) *wireGuard {
	w := &wireGuard{PrivateKey: device.PrivateKey, Port: device.ListenPort, Mark: device.FirewallMark}
	for _, from := range device.Peers {
		p := peer{PublicKey: from.PublicKey, PresharedKey: from.PresharedKey}
		p.Keepalive = from.PersistentKeepaliveInterval
		p.Endpoint = from.Endpoint.AddrPort()
		for _, allowed := range from.AllowedIPs {
			address, _ := netip.AddrFromSlice(allowed.IP)
			bits, _ := allowed.Mask.Size()
			p.AllowedIPs = append(p.AllowedIPs, netip.PrefixFrom(address, bits))
		}
		if now.Sub(from.LastHandshakeTime) < sessionLifetime {
			p.Session = from.LastHandshakeTime
		}
		w.Peers = append(w.Peers, p)
	}
	return w
}

// unsupported describes a setting that wgctrl cannot carry, or returns "". The library omits the interface of an
// endpoint, and takes an IPv4-mapped prefix for one of IPv4.
func (w *wireGuard) unsupported() string {
	for _, p := range w.Peers {
		if a := p.Endpoint.Addr(); a.Is6() && a.IsLinkLocalUnicast() {
			return "the link-local endpoint " + p.Endpoint.String()
		}
		for _, allowed := range p.AllowedIPs {
			if allowed.Addr().Is4In6() {
				return "the IPv4-mapped allowed IPs " + allowed.String()
			}
		}
	}
	return ""
}

// wireGuardObstacle describes why an interface of a running container cannot be recreated, or returns "".
func wireGuardObstacle(i iface, bound *budget.Budget) (string, error) {
	_, obstacle, err := readWireGuard(i, bound)
	if deleted := errors.Is(err, unix.ENODEV) || errors.Is(err, os.ErrNotExist); deleted {
		return "", nil
	}
	return obstacle, err
}

// saveWireGuard returns the configuration of an interface of a frozen container.
func saveWireGuard(i iface, bound *budget.Budget) (*wireGuard, error) {
	w, obstacle, err := readWireGuard(i, bound)
	if err != nil {
		return nil, err
	}
	if obstacle == "" {
		foreign, err := createdOutside(i.Name, w.Port)
		if err != nil {
			return nil, fmt.Errorf("failed to find the origin of the WireGuard interface %s: %w", i.Name, err)
		}
		if !foreign {
			return w, nil
		}
		obstacle = i.wireGuardWith(foreignSocket)
	}
	return nil, errors.New(obstacle + " cannot be saved; remove it first")
}

// createdOutside reports whether a WireGuard interface comes from outside of the container, also if it is down and has
// no socket. The kernel tells that in one way only: setting the port needs a capability in the namespace of the socket.
// So the owner of the container's user namespace sets the port that the interface has. The container must be frozen.
func createdOutside(name string, port int) (outside bool, err error) {
	network, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return false, err
	}
	defer network.Close()
	users, err := unix.IoctlRetInt(int(network.Fd()), unix.NS_GET_USERNS)
	if err != nil {
		return false, err
	}
	defer unix.Close(users)
	owner, err := unix.IoctlGetUint32(users, unix.NS_GET_OWNER_UID)
	if err != nil {
		return false, err
	}

	ask := func(client *wgctrl.Client) error {
		err := client.ConfigureDevice(name, wgtypes.Config{})
		if errors.Is(err, os.ErrPermission) { // the container has no user namespace of its own
			return nil
		}
		err = client.ConfigureDevice(name, wgtypes.Config{ListenPort: &port})
		if outside = errors.Is(err, os.ErrPermission); outside {
			return nil
		}
		return err
	}
	err = osthread.RunAsUser(owner, func() error {
		if err := unix.Setns(int(network.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			return err
		}
		return withWireGuard(ask)
	})
	return outside, err
}

// createWireGuard creates the interface with all settings except those of Tunnels.
func (i iface) createWireGuard(here indexMap) error {
	w := i.WireGuard
	if w == nil {
		return errors.New("the checkpoint lacks its configuration")
	}
	if err := i.create(nil, here); err != nil {
		return err
	}
	// For a name that the kernel does not know, wgctrl would configure a wireguard-go of the host.
	if _, err := netlink.LinkByName(i.Name); err != nil {
		return err
	}
	var peers []wgtypes.PeerConfig
	for _, p := range w.Peers {
		peers = append(peers, p.config())
	}
	return withWireGuard(func(client *wgctrl.Client) error {
		err := client.ConfigureDevice(i.Name, wgtypes.Config{ListenPort: &w.Port, FirewallMark: &w.Mark})
		if err != nil {
			return err
		}
		return configurePeers(client, i.Name, peers)
	})
}

func (p peer) config() wgtypes.PeerConfig {
	c := wgtypes.PeerConfig{PublicKey: p.PublicKey, PresharedKey: &p.PresharedKey}
	if p.Endpoint.IsValid() {
		c.Endpoint = net.UDPAddrFromAddrPort(p.Endpoint)
	}
	for _, allowed := range p.AllowedIPs {
		mask := net.CIDRMask(allowed.Bits(), allowed.Addr().BitLen())
		c.AllowedIPs = append(c.AllowedIPs, net.IPNet{IP: allowed.Addr().AsSlice(), Mask: mask})
	}
	return c
}

// peersPerMessage is the most that wgctrl puts into one netlink message. With more, it sends one for each peer.
const peersPerMessage = 32

func configurePeers(client *wgctrl.Client, name string, peers []wgtypes.PeerConfig) error {
	for some := range slices.Chunk(peers, peersPerMessage) {
		if err := client.ConfigureDevice(name, wgtypes.Config{Peers: some}); err != nil {
			return err
		}
	}
	return nil
}
