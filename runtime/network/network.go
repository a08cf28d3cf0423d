// Package network connects containers to a bridge on their host. Each NIC is a veth pair with anti-spoofing rules.
// During a migration its port stays closed, and afterwards its addresses are announced to the LAN. The package turns
// requests into the inputs of package desired, whose result package converge applies and repairs. It allocates no
// addresses. Package keep/network keeps what a container has configured itself.
//
// The one rule for callers: a port that was plugged with hold passes no traffic until Open; open it only after the
// migration has committed.
package network

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/dhcp"
	"github.com/vzcluster/vzcluster/runtime/network/fence"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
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

	RunDir   string // holds the records that the next agent needs until a reboot; empty: none are kept
	Deferred bool   // Setup does nothing until Connect, because the host belongs to no cluster
}

// Network implements runtime.Network in the network namespace of its process. Its methods may be called concurrently
// for different containers.
type Network struct {
	*host
	*connector
	*ports
	*transfer

	standIns  *standIns
	published published
}

var _ runtime.Network = (*Network)(nil)

// New validates the configuration. It changes nothing on the host; Setup does.
func New(c Config) (*Network, error) {
	c.Bridge = cmp.Or(c.Bridge, "vzbr0")
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	c.Tunnel = cmp.Or(c.Tunnel, &wireguard.Tunnel{})
	if c.Address != "" {
		if _, err := netip.ParsePrefix(c.Address); err != nil {
			return nil, fmt.Errorf("invalid bridge address: %w", err)
		}
	}

	go keepnet.LoadDefaults()

	h := &host{conf: c, log: c.Log, rules: filter.New()}
	h.steering = filter.NewSteering(h.rules)
	h.reviewer = &reviewer{host: h, turns: make(chan struct{}, 4)}
	h.fence = fence.New(fencedHost{&h.conf})
	h.floating = &floating{host: h, gate: fence.Gate{Links: hostLinks}}
	n := &Network{host: h, connector: &connector{h, c}, ports: &ports{h}, transfer: &transfer{h}}
	n.standIns = &standIns{host: h, replay: n.Replay}
	h.tunnels = &heldTunnels{dir: c.RunDir, log: c.Log, frames: n.standIns.held, replay: n.Replay}
	n.published.relays = relays{}
	h.state = converge.New(converge.Kernel{
		Rules: h.rules, Steering: h.steering, Tunnel: c.Tunnel,
		Fence: h.fence, Gate: &h.floating.gate, Drops: &fence.Drops{},
		Hooks: converge.Hooks{
			CompareUplink: compareUplink, CreateTap: n.standIns.reopen,
			MayConnect: h.mayConnect, Reconnected: n.ports.reconnected, Compared: h.reviewer.schedule,
		},
	}, c.RunDir, c.Log)
	return n, nil
}

// Reconciler returns the loop that repairs the network.
func (n *Network) Reconciler() runtime.NetworkReconciler { return n.state }

// SetRoutes implements runtime.Network.
func (n *Network) SetRoutes(r runtime.Routes) error {
	err := n.state.SetRoutes(r)
	return errors.Join(err, n.published.set(r.Forwards, n.log))
}

// Isolate implements runtime.Network.
func (n *Network) Isolate(i runtime.Isolation) error {
	return n.state.Request(func(in *desired.Inputs) { in.Isolation = &i }, desired.ID{Kind: desired.Tables})
}

// BeforeConnect implements runtime.Network.
func (n *Network) BeforeConnect(f func() error) { n.beforeConnect.Store(&f) }

// DHCP returns the DHCP client for the segments of this host.
func (n *Network) DHCP() runtime.DHCP {
	return dhcp.Client{Bridge: func(s runtime.Segment) (int, error) {
		bridge, err := n.segment(s)
		if err != nil {
			return 0, err
		}
		return bridge.Attrs().Index, nil
	}}
}

// WireGuard returns what the agent needs to know about the host's tunnel.
func (n *Network) WireGuard() runtime.WireGuard { return hostTunnel{n.conf.Tunnel, n.host} }

type hostTunnel struct {
	*wireguard.Tunnel
	host *host
}

func (t hostTunnel) OverlayMTU() int {
	in, _ := t.host.state.WithMTUs(t.host.config()) // the MTU of Ethernet is the default
	return wireguard.OverlayMTU(t.Local, in.UnderlayMTU())
}

// Remove also forgets the routes, or the loop would restore the tunnel.
func (t hostTunnel) Remove() error {
	forget := func(in *desired.Inputs) { in.Routes = nil }
	err := t.host.state.Request(forget)
	return errors.Join(err, t.Tunnel.Remove())
}
