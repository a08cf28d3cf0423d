// Package network connects containers to a bridge on their host. Each NIC is a veth pair with anti-spoofing rules.
// During a migration its port stays closed, and afterwards its addresses are announced to the LAN. The package
// allocates no addresses. It changes only its own interfaces, routes and firewall
// tables, and the uplink that it is configured to add to the bridge. Package filter writes those tables, and package
// netstate keeps what a container has configured itself.
//
// The one rule for callers: a port that was plugged with hold passes no traffic until Open; open it only after the
// migration has committed.
package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
	"github.com/vzcluster/vzcluster/runtime/network/wireguard"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Config describes a host's side of the containers' network.
type Config struct {
	Bridge string // empty: "vzbr0"
	// interface that becomes a port of the bridge, which takes over its addresses and routes; empty: none
	Uplink  string
	Address string         // CIDR address of the bridge; empty: leave as it is
	Local   netip.Addr     // this host's VXLAN endpoint; zero: the kernel chooses
	Near    []netip.Prefix // traffic with these networks counts as local
	NAT     bool           // masquerade outbound traffic of containers on the hosts' LAN
	Log     *slog.Logger   // nil: discarded

	Tunnel *wireguard.Tunnel // carries the encrypted overlays; nil: they cannot be set up

	Deferred bool // Setup does nothing until Connect, because the host belongs to no cluster
}

// Network implements runtime.Network in the network namespace of its process. Its methods may be called concurrently
// for different containers.
type Network struct {
	conf    Config
	initial Config // before Connect
	log     *slog.Logger
	fence   *fence.Fence

	hostMu        sync.Mutex
	host          filter.Host
	steering      *filter.Steering
	floating      *floating
	standIns      *standIns
	beforeConnect atomic.Pointer[func() error]

	rules    *filter.Rules
	prepared sync.Map // CTID to the NICs whose rules Prepare has installed
	known    sync.Map // CTID to the []learned of a restored container, until Open

	routesMu        sync.Mutex        // guards the next six fields and the rules that they describe
	mayHaveForwards bool              // forwarding rules may exist
	forwards        []runtime.Forward // the installed forwards
	relays          relays            // the forwards on the loopback addresses
	drops           fence.Drops
	egress          atomic.Pointer[[]runtime.Egress] // the last requested egress; nil before the first request

	overlayMu sync.Mutex // held while the VXLAN interface of an overlay is created or deleted

	overlayPools      atomic.Value   // the last Routes.OverlayPools, as text
	flushed           atomic.Bool    // the rules were missing, and Flushed has not reported it yet
	forwardingEnabled [2]atomic.Bool // we have enabled forwarding, for IPv4 and IPv6
}

var _ runtime.Network = (*Network)(nil)

// New validates the configuration. It changes nothing on the host; Setup does.
func New(c Config) (*Network, error) {
	if c.Bridge == "" {
		c.Bridge = "vzbr0"
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Tunnel == nil {
		c.Tunnel = &wireguard.Tunnel{}
	}
	if c.Address != "" {
		if _, err := netip.ParsePrefix(c.Address); err != nil {
			return nil, fmt.Errorf("invalid bridge address: %w", err)
		}
	}
	n := &Network{
		floating: newFloating(), relays: relays{},
		conf: c, initial: c, log: c.Log, mayHaveForwards: true, rules: filter.New(),
	}
	n.fence = fence.New(fencedHost{&n.conf})
	n.steering = filter.NewSteering(n.rules)
	n.floating.rules = n.setRules
	n.standIns = &standIns{network: n}
	return n, nil
}

// Prepare implements runtime.Network.
func (n *Network) Prepare(id int, nics []runtime.NIC) error {
	if err := n.Unplug(id); err != nil {
		return err
	}
	if err := n.mayConnect(); err != nil {
		return err
	}
	if err := n.rules.SetPorts(id, nics); err != nil {
		return err
	}
	n.prepared.Store(id, nics)
	return nil
}

// takePrepared reports whether Prepare was called for these NICs and their rules still exist.
func (n *Network) takePrepared(id int, nics []runtime.NIC) bool {
	was, _ := n.prepared.LoadAndDelete(id)
	return reflect.DeepEqual(was, nics) &&
		n.rules.SetPorts(id, nics) == nil
}

// Plug creates the container's NICs in the network namespace of process pid, replacing those of an earlier attempt. It
// does not wait for carrier; Open does.
func (n *Network) Plug(id, pid int, nics []runtime.NIC, hold bool) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot set up the network of container %d: %w", id, err)
			_ = n.Unplug(id)
		}
	}()
	if !n.takePrepared(id, nics) {
		if err := n.Prepare(id, nics); err != nil {
			return err
		}
		n.prepared.Delete(id)
	}
	for _, nic := range nics {
		if err := n.plug(id, pid, nic); err != nil {
			return err
		}
	}
	if err := configureIfChanged(id, pid, nics); err != nil {
		return err
	}
	if hold {
		return nil
	}
	defer n.AnnounceOwn(id, pid, nics)
	return n.Open(id, nics)
}

// configureIfChanged configures the NICs inside the container unless they already got this configuration, which
// preserves changes that the container has made since. The hash of the configuration is stored in the alias of each
// port, so it survives an agent restart.
func configureIfChanged(id, pid int, nics []runtime.NIC) error {
	now := configHash(nics)
	var stale []netlink.Link
	for _, nic := range nics {
		port, err := netlink.LinkByName(naming.Port(id, nic.Index))
		if err != nil {
			return err
		}
		if port.Attrs().Alias != now {
			stale = append(stale, port)
		}
	}
	if len(stale) == 0 && len(nics) > 0 {
		return nil
	}
	err := InNamespace(pid, func() error { return configure(nics) })
	if err != nil {
		now = "unknown" // partly configured
	}
	for _, port := range stale {
		err = errors.Join(err, netlink.LinkSetAlias(port, now))
	}
	return err
}

// plug creates one NIC. Its rules must already be installed.
func (n *Network) plug(id, pid int, nic runtime.NIC) error {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	port := naming.Port(id, nic.Index)
	bridge, err := n.segment(nic.Segment)
	if err != nil {
		return err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = port
	attrs.MTU = bridge.Attrs().MTU
	attrs.Flags = net.FlagUp
	veth := &netlink.Veth{
		LinkAttrs: attrs, PeerName: naming.Inside(nic), PeerHardwareAddr: mac,
		PeerNamespace: netlink.NsPid(pid), PeerMTU: uint32(attrs.MTU),
	}
	if err := netlink.LinkAdd(veth); err != nil {
		return fmt.Errorf("cannot create NIC %s: %w", naming.Inside(nic), err)
	}
	// Outside of the bridge, the host would answer the container's ARP requests and then route its packets.
	if err := netlink.LinkSetARPOff(veth); err != nil {
		return fmt.Errorf("cannot disable ARP on %s: %w", port, err)
	}
	if err := n.guard(id, veth); err != nil {
		return err
	}
	if nic.Rates.In > 0 {
		if err := fence.LimitIn(veth, nic.Rates.In); err != nil {
			return fmt.Errorf("cannot limit the inbound rate: %w", err)
		}
	}
	return nil
}

// Open adds the ports to their bridges and announces the addresses, so that the LAN sends the container's frames to
// this host.
func (n *Network) Open(id int, nics []runtime.NIC) error {
	for _, nic := range nics {
		if err := n.open(id, nic); err != nil {
			return fmt.Errorf("cannot open NIC %s of container %d: %w", naming.Inside(nic), id, err)
		}
	}
	if err := errors.Join(n.addRoutes(id, nics), n.steering.SetPresent(id, nics)); err != nil {
		return err
	}
	if known, ok := n.known.LoadAndDelete(id); ok {
		if err := introduce(id, nics, known.([]learned)); err != nil { // the container asks again after a second
			n.log.Warn("failed to restore the neighbours of a container", "container", id, "error", err)
		}
	}
	return nil
}

func (n *Network) open(id int, nic runtime.NIC) error {
	name := naming.Port(id, nic.Index)
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	port, err := netlink.LinkByName(name)
	if err != nil {
		return err
	}
	bridge, err := n.segment(nic.Segment)
	if err != nil {
		return err
	}
	if err := n.guard(id, port); err != nil { // an agent may have crashed in plug
		return err
	}
	if err := waitUp(name); err != nil {
		return err
	}
	if port.Attrs().MasterIndex != bridge.Attrs().Index {
		if err := netlink.LinkSetMaster(port, bridge); err != nil {
			return fmt.Errorf("cannot join bridge %s: %w", bridge.Attrs().Name, err)
		}
	}
	if err := netlink.LinkSetARPOn(port); err != nil { // or an overlay's bridge does not answer for remote NICs
		return fmt.Errorf("cannot enable ARP on %s: %w", name, err)
	}
	if err := waitForwarding(name); err != nil {
		return err
	}
	if nic.Segment.Routed {
		return isolatePort(port, mac)
	}
	// The bridge learned the MAC on its uplink while the container was on another host.
	if err := learn(port, mac); err != nil || nic.Unfiltered { // only AnnounceOwn knows the MAC of such a NIC
		return err
	}
	return n.announce(id, nic.Segment, bridge, mac, nic.Addresses)
}

// Close removes the ports from their bridges. The kernel drops their forwarding entries.
func (n *Network) Close(id int) error {
	var unsteered error
	asleep := n.standIns.Exists(id)
	if !asleep {
		unsteered = n.steering.SetPresent(id, nil) // the ports close even if that fails
	}
	for _, name := range naming.Ports(id) {
		port, err := find(name)
		if err != nil {
			return err
		}
		if port == nil || port.Attrs().MasterIndex == 0 {
			continue
		}
		// The NICs disappear when the container exits, which can happen at any time.
		if err := errors.Join(netlink.LinkSetARPOff(port),
			netlink.LinkSetNoMaster(port)); err != nil && !errors.Is(err, unix.ENODEV) {
			return fmt.Errorf("cannot close port %s of container %d: %w", name, id, err)
		}
	}
	if asleep {
		return nil
	}
	// Stop proxying the addresses now. The next host to open the ports answers for them, and this agent may crash
	// before it cleans up.
	routes, err := containerRoutes()
	for _, r := range routes {
		if r.Priority == id {
			err = errors.Join(err, n.removeProxy(r.to))
		}
	}
	return errors.Join(unsteered, err)
}

// Change implements runtime.Network.
func (n *Network) Change(id, pid int, nics []runtime.NIC) error {
	if err := n.mayConnect(); err != nil {
		return err
	}
	unwanted := slices.DeleteFunc(naming.Ports(id), func(name string) bool {
		return slices.ContainsFunc(nics, func(nic runtime.NIC) bool { return name == naming.Port(id, nic.Index) })
	})
	if err := n.unplug(unwanted); err != nil {
		return err
	}
	if err := n.rules.SetPorts(id, nics); err != nil {
		return err
	}
	var err error
	for _, nic := range nics { // a container that breaks one NIC must not keep the old firewall on the others
		name := naming.Port(id, nic.Index)
		if failed := n.changePort(id, pid, name, nic); failed != nil && err == nil {
			err = fmt.Errorf("cannot change NIC %s of container %d: %w", naming.Inside(nic), id, failed)
		}
	}
	if err != nil {
		return err
	}
	if err := configureIfChanged(id, pid, nics); err != nil {
		return fmt.Errorf("cannot change the network of container %d: %w", id, err)
	}
	defer n.AnnounceOwn(id, pid, nics)
	return errors.Join(n.Open(id, nics), n.rules.ForgetDroppedAddresses(id))
}

// changePort updates the rules of a NIC and creates the NIC if it is missing.
func (n *Network) changePort(id, pid int, name string, nic runtime.NIC) error {
	port, err := find(name)
	if err != nil {
		return err
	}
	if port != nil {
		return err
	}
	return n.plug(id, pid, nic)
}

// Unplug removes the NICs and their firewall rules.
func (n *Network) Unplug(id int) error {
	n.prepared.Delete(id)
	n.known.Delete(id)
	if n.standIns.Exists(id) { // it needs the rules and routes
		var err error
		for _, name := range naming.Ports(id) {
			err = errors.Join(err, deleteLink(name))
		}
		return err
	}
	if err := errors.Join(n.steering.SetPresent(id, nil), n.unplug(naming.Ports(id))); err != nil {
		return err
	}
	if err := n.rules.SetPorts(id, nil); err != nil {
		return err
	}
	if err := n.removeRoutes(func(r netlink.Route, _ netip.Addr) bool { return r.Priority == id }); err != nil {
		return err
	}
	return n.fence.Unplugged(id)
}

// unplug removes ports and their rules. It is idempotent. If a container exits by itself, the rules outlive the port.
func (n *Network) unplug(names []string) error {
	for _, name := range names {
		if err := deleteLink(name); err != nil {
			return err
		}
	}
	return nil
}

// deleteLink deletes the named link, if it exists.
func deleteLink(name string) error {
	link, err := find(name)
	if link == nil {
		return err
	}
	if err := netlink.LinkDel(link); err != nil && !absent(err) {
		return fmt.Errorf("cannot unplug %s: %w", name, err)
	}
	return nil
}

// exists reports whether a link may exist. Most names do not, and netlink is slow to report that.
func exists(name string) bool {
	_, err := os.Lstat("/sys/class/net/" + name)
	return !errors.Is(err, fs.ErrNotExist)
}

// find returns the named link, or nil if it does not exist.
func find(name string) (netlink.Link, error) {
	if !exists(name) {
		return nil, nil
	}
	l, err := netlink.LinkByName(name)
	if absent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot look up interface %s: %w", name, err)
	}
	return l, nil
}

// waitUp waits until the interface has carrier. A port that joins the bridge earlier starts in the blocked state.
func waitUp(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	return poll(ctx, fmt.Sprintf("interface %s has no carrier", name), func() bool {
		b, err := os.ReadFile("/sys/class/net/" + name + "/operstate")
		return err == nil && strings.TrimSpace(string(b)) == "up"
	})
}

// waitForwarding waits until a bridge port forwards. That is immediate after waitUp, because spanning tree is off.
func waitForwarding(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	const forwarding = "3"
	return poll(ctx, fmt.Sprintf("bridge port %s is not forwarding", name), func() bool {
		b, err := os.ReadFile("/sys/class/net/" + name + "/brport/state")
		return err == nil && strings.TrimSpace(string(b)) == forwarding
	})
}

// poll calls done every 200 microseconds until it returns true.
func poll(ctx context.Context, what string, done func() bool) error {
	for !done() {
		if err := wait.Sleep(ctx, 200*time.Microsecond); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}
