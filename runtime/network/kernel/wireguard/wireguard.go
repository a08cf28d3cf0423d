// Package wireguard carries the VXLAN packets of encrypted overlays through the kernel's WireGuard. The tunnel is the
// only interface of a private network namespace, and the VXLAN sockets of those overlays are in that namespace. Their
// packets therefore have no other way in or out, whatever the host's routes and firewall rules are. The namespace
// outlives the agent. The package also keeps the host's private key, and never returns it.
//
// The one rule for callers: create the VXLAN interface of an encrypted overlay only with Tunnel.AddLink.
package wireguard

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// device is the name of the WireGuard interface.
const device = "vzwg"

// keepalive keeps a session with every peer, so that the first packet after a migration waits for no handshake.
const keepalive = 25 * time.Second

// sessionLifetime is the time after a handshake at which WireGuard stops using its keys.
const sessionLifetime = 3 * time.Minute

// Tunnel is a host's WireGuard interface. Inside the tunnel, each host has the same address as outside. Set the
// exported fields before the first call. The methods may be called concurrently.
type Tunnel struct {
	KeyFile   string     // holds the private key; created when it is first needed
	Namespace string     // the file on which the network namespace is mounted
	Local     netip.Addr // the address at which the other hosts reach this one
	Port      int        // UDP; the same on all hosts

	mu sync.Mutex
}

// ErrMissing reports a kernel that has no module for WireGuard.
var ErrMissing = errors.New("the kernel has no WireGuard")

// Supported returns why the kernel cannot create a WireGuard interface, or nil. It needs root and changes nothing.
func Supported() error {
	return osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("cannot create a network namespace: %w", err)
		}
		return addDevice(nil)
	})
}

// addDevice creates the interface in a namespace, or in the current one if that is nil. Its UDP socket is always in the
// current one.
func addDevice(namespace any) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name = device
	attrs.Namespace = namespace
	err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: attrs})
	if errors.Is(err, unix.EOPNOTSUPP) {
		return ErrMissing
	}
	if err != nil {
		return fmt.Errorf("cannot create a WireGuard interface: %w", err)
	}
	return nil
}

// Check returns why this host cannot use the tunnel, or nil. It changes nothing.
func (t *Tunnel) Check() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := Supported(); err != nil {
		return err
	}
	if !t.Local.IsValid() {
		return errNoAddress
	}
	if link := t.link(); link != nil && link.Attrs().Flags&net.FlagUp != 0 {
		return nil // the port is its own
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{Port: t.Port})
	if err != nil {
		return t.errPort(err)
	}
	return socket.Close()
}

var errNoAddress = errors.New("WireGuard needs an IP address as 'advertise' in agent.yaml")

func (t *Tunnel) errPort(err error) error {
	return fmt.Errorf("cannot open UDP port %d for WireGuard: %w", t.Port, err)
}

// PublicKey returns this host's public key in base64. It creates the key pair if there is none.
func (t *Tunnel) PublicKey() (string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key, err := t.privateKey()
	if err != nil {
		return "", err
	}
	return key.PublicKey().String(), nil
}

func (t *Tunnel) privateKey() (wgtypes.Key, error) {
	text, err := os.ReadFile(t.KeyFile)
	if err == nil {
		key, err := wgtypes.ParseKey(strings.TrimSpace(string(text)))
		if err != nil {
			return key, fmt.Errorf("%s holds no WireGuard key; delete it to get a new one", t.KeyFile)
		}
		return key, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return wgtypes.Key{}, fmt.Errorf("cannot read the WireGuard key: %w", err)
	}
	key, err := wgtypes.GeneratePrivateKey()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(t.KeyFile), 0o700)
	}
	if err == nil {
		err = atomicfile.WriteFile(t.KeyFile, []byte(key.String()+"\n"), 0o600)
	}
	if err != nil {
		return key, fmt.Errorf("cannot create the WireGuard key: %w", err)
	}
	return key, nil
}

// AddLink creates a VXLAN interface in the host's network namespace, whose packets pass through the tunnel. It sets up
// the tunnel if necessary. The kernel deletes the interface with the tunnel.
func (t *Tunnel) AddLink(vxlan netlink.Vxlan) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.setUp(); err != nil {
		return err
	}
	host, err := os.Open(threadNamespace)
	if err != nil {
		return err
	}
	defer host.Close()
	vxlan.Namespace = netlink.NsFd(host.Fd())
	if err := t.inside(func() error { return netlink.LinkAdd(&vxlan) }); err != nil {
		return fmt.Errorf("cannot create %s: %w", vxlan.Name, err)
	}
	return nil
}

// Configure sets up the tunnel for overlays with an MTU of at most mtu, and replaces its peers. The sessions with
// unchanged peers continue. Packets for any other host are dropped.
func (t *Tunnel) Configure(mtu int, peers []runtime.WireGuardPeer) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.setUp(); err != nil {
		return err
	}
	return t.control(func(c *wgctrl.Client, link netlink.Link) error {
		have, err := c.Device(device)
		if err != nil {
			return err
		}
		changes, invalid := peerChanges(have.Peers, peers, t.Port)
		// WireGuard pads a packet up to its MTU, so a larger one would cause fragments.
		return errors.Join(invalid, c.ConfigureDevice(device, wgtypes.Config{Peers: changes}),
			netlink.LinkSetMTU(link, mtu+vxlanOverhead(t.Local)))
	})
}

// peerChanges returns what turns the peers of the interface into the wanted ones. It skips a peer with an invalid key,
// and reports it.
func peerChanges(have []wgtypes.Peer, want []runtime.WireGuardPeer, port int) (all []wgtypes.PeerConfig, err error) {
	left := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range have {
		left[p.PublicKey] = p
	}
	for _, p := range want {
		key, invalid := wgtypes.ParseKey(p.Key)
		if invalid != nil {
			err = errors.Join(err, fmt.Errorf("the host at %s has an invalid WireGuard key: %w", p.Address, invalid))
			continue
		}
		old := left[key]
		allowed := single(p.Address)
		delete(left, key)
		// The endpoint is not compared, because WireGuard follows a peer that sends from another address.
		if len(old.AllowedIPs) == 1 && old.AllowedIPs[0].String() == allowed.String() {
			continue
		}
		all = append(all, wgtypes.PeerConfig{
			PublicKey: key, Endpoint: &net.UDPAddr{IP: p.Address.AsSlice(), Port: port},
			PersistentKeepaliveInterval: new(keepalive), ReplaceAllowedIPs: true, AllowedIPs: []net.IPNet{*allowed},
		})
	}
	for key := range left {
		all = append(all, wgtypes.PeerConfig{PublicKey: key, Remove: true})
	}
	return all, err
}

func single(a netip.Addr) *net.IPNet {
	return &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(a.BitLen(), a.BitLen())}
}

// Unreachable returns the addresses of the peers with which the tunnel has no session, in order.
func (t *Tunnel) Unreachable() (all []string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	err = t.control(func(c *wgctrl.Client, _ netlink.Link) error {
		d, err := c.Device(device)
		if err != nil {
			return err
		}
		for _, p := range d.Peers {
			if time.Since(p.LastHandshakeTime) > sessionLifetime && len(p.AllowedIPs) > 0 {
				all = append(all, p.AllowedIPs[0].IP.String())
			}
		}
		return nil
	})
	slices.Sort(all)
	return all, err
}

// setUp creates the namespace and the interface, without peers. It is idempotent and completes a setup that a crash
// interrupted.
func (t *Tunnel) setUp() error {
	if err := t.createNamespace(); err != nil {
		return fmt.Errorf("cannot create the network namespace for WireGuard: %w", err)
	}
	if !t.Local.IsValid() {
		return errNoAddress
	}
	if t.link() == nil {
		ns, err := os.Open(t.Namespace)
		if err != nil {
			return err
		}
		defer ns.Close()
		if err := addDevice(netlink.NsFd(ns.Fd())); err != nil {
			return err
		}
	}
	key, err := t.privateKey()
	if err != nil {
		return err
	}
	return t.control(func(c *wgctrl.Client, link netlink.Link) error {
		if err := c.ConfigureDevice(device, wgtypes.Config{PrivateKey: &key, ListenPort: &t.Port}); err != nil {
			return fmt.Errorf("cannot configure WireGuard: %w", err)
		}
		if err := netlink.LinkSetUp(link); err != nil {
			return t.errPort(err)
		}
		if err := route(link, t.Local); err != nil {
			return fmt.Errorf("cannot give the WireGuard interface the address %s: %w", t.Local, err)
		}
		return nil
	})
}

// route makes local the only address of the interface, and routes all packets of its IP version through it.
func route(link netlink.Link, local netip.Addr) error {
	own := &netlink.Addr{IPNet: single(local), Flags: unix.IFA_F_NODAD}
	have, err := netlink.AddrList(link, netlink.FAMILY_ALL)
	for _, a := range have {
		if !a.IP.Equal(own.IP) {
			err = errors.Join(err, netlink.AddrDel(link, &a))
		}
	}
	all := &net.IPNet{IP: make(net.IP, local.BitLen()/8), Mask: net.CIDRMask(0, local.BitLen())}
	return errors.Join(err, netlink.AddrReplace(link, own),
		netlink.RouteReplace(&netlink.Route{LinkIndex: link.Attrs().Index, Dst: all, Scope: netlink.SCOPE_LINK}))
}

// link returns the interface, or nil if it cannot be found.
func (t *Tunnel) link() (link netlink.Link) {
	if t.inside(func() (err error) { link, err = netlink.LinkByName(device); return err }) != nil {
		return nil
	}
	return link
}

// control calls do inside the namespace, with a client and the interface.
func (t *Tunnel) control(do func(*wgctrl.Client, netlink.Link) error) error {
	return t.inside(func() error {
		link, err := netlink.LinkByName(device)
		if err != nil {
			return err
		}
		c, err := wgctrl.New()
		if err != nil {
			return err
		}
		defer c.Close()
		return do(c, link)
	})
}
