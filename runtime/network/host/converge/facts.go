package converge

import (
	"cmp"
	"errors"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// observer reads desired.Facts.
type observer struct {
	host *Host
	view *rtnl.View
}

// inputsFor returns the inputs with only the facts that a part depends on.
func (o observer) inputsFor(id desired.ID) (*desired.Inputs, error) {
	in := new(*o.host.Inputs())
	switch id.Kind {
	case desired.MainBridge:
		return in, errors.Join(o.mtus(in), o.bridge(in))
	case desired.Segment:
		return in, o.mtus(in)
	case desired.Floating:
		return in, o.floating(in)
	case desired.Forwarding:
		return in, errors.Join(o.mtus(in), o.forwarding(in))
	case desired.Routing:
		return in, o.overlays(in)
	case desired.Ports:
		return in, o.containers(in, id.Container)
	}
	return in, nil
}

// shared reads the facts of all parts but those of containers.
func (o observer) shared(in *desired.Inputs) error {
	return errors.Join(o.mtus(in), o.bridge(in), o.floating(in), o.forwarding(in), o.overlays(in))
}

// WithMTUs returns inputs with only what PortMTU and UnderlayMTU need. It returns them also with an error.
func (h *Host) WithMTUs(conf desired.Config) (*desired.Inputs, error) {
	in := &desired.Inputs{Config: conf}
	view, err := rtnl.Open()
	if err != nil {
		return in, err
	}
	defer view.Close()
	return in, observer{h, view}.mtus(in)
}

func (o observer) mtus(in *desired.Inputs) error {
	var err error
	if in.Underlay, err = o.underlay(in); err != nil {
		return err
	}
	in.MTUs = map[string]int{}
	for _, name := range []string{in.Bridge, in.Uplink, in.Underlay} {
		if mtu := linkNumber(name, "mtu"); mtu != 0 {
			in.MTUs[name] = mtu
		}
	}
	return nil
}

// underlay returns the interface that has this host's VXLAN endpoint, or "".
func (o observer) underlay(in *desired.Inputs) (string, error) {
	if !in.Local.IsValid() {
		return "", nil
	}
	return o.view.LinkWith(in.Local)
}

func (o observer) bridge(in *desired.Inputs) error {
	if !in.Owned.Bridge {
		physical := slices.DeleteFunc(outerPorts(in.Bridge), func(port string) bool {
			lower, _ := filepath.Glob(filepath.Join(linkDir, port, "lower_*")) // of a bond or a VLAN
			return len(lower) == 0 && !linkHas(port, "device")
		})
		if len(physical) == 1 {
			in.Outer = physical[0]
		}
	}
	if len(in.Owned.Addresses) == 0 {
		return nil
	}
	addresses, routes, err := addressing(o.view, in.Bridge, in.Config)
	if err == nil {
		o.host.edit(func(stored *desired.Inputs) {
			stored.Owned = stored.Owned.Follow(addresses, routes)
			in.Owned = stored.Owned
		})
	}
	return err
}

func (o observer) overlays(in *desired.Inputs) error {
	paths, err := filepath.Glob(filepath.Join(linkDir, naming.OverlayPrefix+"[0-9]*"))
	for _, path := range paths {
		in.Overlays = append(in.Overlays, filepath.Base(path))
	}
	return err
}

// forwarding also decides whether forwarding is the agent's. A host that already was a router gets no restrictions.
func (o observer) forwarding(in *desired.Inputs) error {
	for i, v6 := range []bool{false, true} {
		if len(in.RoutedBridges(v6)) == 0 {
			continue
		}
		if v6 {
			in.Owned.Advertised = advertised("/proc/sys/net/ipv6/conf", in.Bridge, in.Owned.Advertised)
		}
		on := object.Set{Entries: []object.Entry{desired.ForwardingSysctl(v6)}}
		off, err := o.view.CompareEntries(on, object.Sysctls)
		if err != nil {
			return err
		}
		restricted, err := o.host.kernel.Rules.HasTransit(v6)
		if err != nil {
			return err
		}
		if restricted || len(off) > 0 {
			in.Owned.Forwarding[i] = true
		}
	}
	if in.Owned.Forwarding == [2]bool{} {
		return nil
	}
	links, err := o.view.Links()
	in.External = external(links, in.Bridge)
	return err
}

// external returns the interfaces that lead to other machines: physical ones, bonds, VLANs, tunnels, and the bridges
// that contain one.
func external(links []*rtnl.Link, lan string) []string {
	names := []string{lan}
	for _, l := range links {
		if slices.Contains([]string{"", "bond", "team", object.VLAN, "wireguard"}, l.Type) && l.Name != "lo" {
			names = append(names, l.Name, cmp.Or(l.Master, l.Name))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// advertised returns the host's interfaces that accept router advertisements. Conf has a directory for each interface.
func advertised(conf, lan string, before []string) (names []string) {
	interfaces, _ := os.ReadDir(conf) // a host may have no IPv6
	for _, i := range interfaces {
		name := i.Name()
		internal := strings.HasPrefix(name, "vz") && name != lan
		if name == "all" || name == "default" || internal {
			continue
		}
		read := func(key string) string {
			b, _ := os.ReadFile(filepath.Join(conf, name, key))
			return strings.TrimSpace(string(b))
		}
		ignoresThem := name != lan && !slices.Contains(before, name) && read("forwarding") == "1"
		if accept := read("accept_ra"); accept != "0" && !ignoresThem {
			names = append(names, name)
		}
	}
	return names
}

func (o observer) floating(in *desired.Inputs) error {
	places, err := o.host.kernel.Gate.Places()
	if err != nil {
		return err
	}
	var addresses []netip.Addr
	for _, p := range places {
		link, err := o.view.At(p.Link)
		if err != nil {
			return err
		}
		if link.Name != "" {
			in.Gates = append(in.Gates, desired.Gate{Link: link.Name, Address: p.Address})
			addresses = append(addresses, p.Address)
		}
	}
	if in.Routes != nil {
		addresses = nil
		for _, f := range in.Routes.Floating {
			addresses = append(addresses, f.Reserved...)
		}
	}

	in.Subnets = map[netip.Addr]string{}
	for _, a := range addresses {
		link, err := rtnl.SubnetOf(a)
		if err != nil {
			return err
		}
		if link != nil {
			in.Subnets[a] = link.Attrs().Name
		}
	}
	return nil
}

func (o observer) containers(in *desired.Inputs, ids ...int) (err error) {
	in.Disconnected = map[int]bool{}
	for _, id := range ids {
		in.Disconnected[id] = o.host.kernel.Fence.Disconnected(id)
		if c := in.Containers[id]; c != nil && c.Process.PID != 0 && !isAlive(c.Process) {
			exited := *c
			exited.Process = desired.Process{}
			in.Containers = maps.Clone(in.Containers)
			in.Containers[id] = &exited
		}
	}
	in.Routed, err = routed(o.view)
	return err
}

// Routed returns the addresses that the kernel routes to each container.
func Routed() (map[int][]netip.Addr, error) {
	view, err := rtnl.Open()
	if err != nil {
		return nil, err
	}
	defer view.Close()
	return routed(view)
}

func routed(view *rtnl.View) (map[int][]netip.Addr, error) {
	listing, err := view.List(object.List{Kind: object.Routes, Link: naming.Router})
	if listing == nil {
		return nil, err
	}
	all := map[int][]netip.Addr{}
	for _, e := range listing.All {
		if r := e.(object.Route); r.Table == object.MainTable && r.To.IsSingleIP() {
			all[r.Metric] = append(all[r.Metric], r.To.Addr())
		}
	}
	return all, nil
}
