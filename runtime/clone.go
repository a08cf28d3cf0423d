package runtime

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// CheckpointCloner prepares checkpoints that are restored more than once, or as another container.
type CheckpointCloner interface {
	// Identify returns frozen processes, with only PID, Name and their outermost Unit set.
	Identify(pids []int) ([]Process, Reseed)
	// Adapt edits a copy of a checkpoint for a clone. It leaves the network state to NetworkTransfer.AdaptState.
	Adapt(images string, r Renaming) error
}

// Reseed makes the random number generators of the processes of Identify take a new seed after each restore, and sets
// their Generator. It edits their checkpoint, which must not be compressed yet. The processes may run meanwhile.
type Reseed func(ctx context.Context, images string) error

// CloneScript is the path of the program that a clone with memory runs before its ports open.
const CloneScript = "/etc/vzcluster/after-clone"

// Origin describes the container whose memory a checkpoint holds, as far as that matters to a clone or a switch.
type Origin struct {
	UIDBase uint32      `json:"uid_base"`
	NICs    []OriginNIC `json:"nics,omitempty"`
	// Services are the services of systemd that have processes.
	Services []string `json:"services,omitempty"`
	// Aliases has the service for each of its other names, such as ssh.service for sshd.service.
	Aliases map[string]string `json:"aliases,omitempty"`
	// Databases cannot stay open in a clone, whose files have other device numbers.
	Databases []Finding `json:"databases,omitempty"`
	// Tunnels are the programs with a TUN or TAP device. In a clone, they would take over the peers of the original.
	Tunnels []Finding `json:"tunnels,omitempty"`
	// Generators of random numbers that may give the same numbers after each restore.
	Generators []Finding `json:"generators,omitempty"`
	// SharedFile is a file for which IsSharedWithClones holds, and which only one container can use at a time, or "".
	SharedFile string `json:"shared_file,omitempty"`
	WireGuard  bool   `json:"wireguard,omitempty"`
	Nested     bool   `json:"nested,omitempty"` // see ProcessScanner.HasNested
}

// OriginNIC holds what identifies a NIC on its network.
type OriginNIC struct {
	Index     int            `json:"index"`
	MAC       string         `json:"mac"`
	Addresses []netip.Prefix `json:"addresses,omitempty"`
}

// Finding names a program, and the path of its database or device, or the name of its generator.
type Finding struct {
	Program string `json:"program"`
	Service string `json:"service,omitempty"` // empty: it belongs to none
	What    string `json:"what"`
}

// maxFindings bounds each list of an Origin.
const maxFindings = 512

// NewOrigin describes a container without its Aliases, SharedFile, WireGuard and Nested. Processes are the results of
// Identify, with their Generator, Databases and HasTUN.
func NewOrigin(s Spec, processes []Process) Origin {
	o := Origin{UIDBase: s.UIDBase}
	for _, nic := range s.NICs {
		o.NICs = append(o.NICs, OriginNIC{nic.Index, nic.MAC, nic.Addresses})
	}
	for _, p := range processes {
		service := ""
		if s.Systemd && strings.HasSuffix(p.Unit, serviceSuffix) {
			service = p.Unit
			o.Services = addOnce(o.Services, service)
		}
		if len(p.Databases) > 0 {
			o.Databases = addOnce(o.Databases, Finding{p.Name, service, p.Databases[0].Path})
		}
		if p.HasTUN {
			o.Tunnels = addOnce(o.Tunnels, Finding{p.Name, service, TUNDevice})
		}
		if p.Generator != "" {
			o.Generators = addOnce(o.Generators, Finding{p.Name, service, p.Generator})
		}
	}
	return o
}

const serviceSuffix = ".service"

func addOnce[T comparable](list []T, item T) []T {
	if len(list) == maxFindings || slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

// IsSharedWithClones reports whether a path lies in a writable mount of which a clone gets no copy.
func (s Spec) IsSharedWithClones(path string) bool {
	var inner DirMount
	for _, m := range s.Mounts {
		if strings.HasPrefix(path, m.Path+"/") && len(m.Path) > len(inner.Path) {
			inner = m
		}
	}
	return !inner.IsLocalVolume() && !inner.ReadOnly
}

// SSHServices are the names that distributions give to the service of OpenSSH.
func SSHServices() []string { return []string{"ssh.service", "sshd.service"} }

// Restarts returns the services that a clone restarts: those that the user has named, with or without their suffix, and
// those that hold the machine's identity. It returns an UnsupportedError if the processes cannot continue in a clone.
func (o Origin) Restarts(named []string) (services []string, _ error) {
	for _, name := range named {
		found := o.servicesNamed(name)
		if len(found) == 0 {
			return nil, UnsupportedError(fmt.Sprintf("no service %q of systemd has processes in it; correct --restart "+
				"(those that have: %s)", name, cmp.Or(listSome(o.Services), "none")))
		}
		for _, service := range found {
			services = addOnce(services, service)
		}
	}
	for _, service := range append(SSHServices(), "dropbear.service", "systemd-journald.service") {
		if slices.Contains(o.Services, service) {
			services = addOnce(services, service)
		}
	}
	return services, o.checkClone(services)
}

// servicesNamed returns the service that has a name or an alias, and the instances of the template of that name.
// Debian's postgresql.service, for example, has no processes, and restarts each postgresql@.service.
func (o Origin) servicesNamed(name string) []string {
	name = strings.TrimSuffix(name, serviceSuffix)
	unit := cmp.Or(o.Aliases[name+serviceSuffix], name+serviceSuffix)
	return slices.DeleteFunc(slices.Clone(o.Services), func(service string) bool {
		return service != unit && !strings.HasPrefix(service, name+"@")
	})
}

func (o Origin) checkClone(restarted []string) error {
	var remedies []string
	var first Finding
	for _, d := range slices.Backward(slices.Concat(o.Databases, o.Tunnels)) {
		if slices.Contains(restarted, d.Service) {
			continue
		}
		first = d
		remedy := "stop " + d.Program
		if d.Service != "" {
			remedy = "add --restart " + d.Service
		}
		remedies = addOnce(remedies, remedy)
	}
	slices.Reverse(remedies)
	problem := Database{Path: first.What}.Problem()
	if first.What == TUNDevice {
		problem = "it has a TUN device, and each clone would take over the peers of its tunnel"
	}
	switch {
	case o.Nested:
		return UnsupportedError("it has nested containers, such as those of Docker or Podman, or their networks; " +
			"stop them, or clone it without --memory")
	case len(remedies) > 0:
		return UnsupportedError(fmt.Sprintf("process %s cannot continue in a clone: %s; %s", first.Program, problem,
			listSome(remedies)))
	case len(o.Databases) == maxFindings, len(o.Tunnels) == maxFindings:
		return UnsupportedError("too many of its programs have an SQLite database or a TUN device open; stop some")
	case o.SharedFile != "":
		return UnsupportedError("a process uses " + o.SharedFile + " in a directory of the host, and each clone " +
			"would change that same file; stop the process, or keep the file in a managed volume")
	case o.WireGuard:
		return UnsupportedError("it has a WireGuard interface, and each clone would take over its peers; " +
			"remove the interface")
	}
	return nil
}

// Warning names the programs that may repeat their random numbers, unless their services are restarted. It returns ""
// if there are none. It also returns one of their services, if there is any.
func (o Origin) Warning(restarted []string) (text, service string) {
	var names []string
	for _, g := range o.Generators {
		switch {
		case g.Service == "":
			names = addOnce(names, g.Program+" ("+g.What+")")
		case !slices.Contains(restarted, g.Service):
			names = addOnce(names, g.Service+" ("+g.What+")")
			service = g.Service
		}
	}
	if len(names) == 0 {
		return "", ""
	}
	const risk = "at least these may make the same keys and tokens after each restore of this memory: "
	return risk + listSome(names), service
}

func listSome(items []string) string {
	const shown = 12
	list := strings.Join(items[:min(len(items), shown)], ", ")
	if len(items) > shown {
		list += fmt.Sprintf(" and %d more", len(items)-shown)
	}
	return list
}

// Renaming holds what a clone has in place of the user IDs, the hostname and the addresses of its original.
type Renaming struct {
	OldUID, NewUID uint32 // the first of each range
	Hostname       string
	// Addresses has every address of the original. One without a counterpart maps to itself.
	Addresses map[netip.Addr]netip.Addr
	MACs      map[string]net.HardwareAddr // by the String of the original's
}

// RenamingTo pairs the NICs by their indexes, and their addresses of each IP version in order.
func (o Origin) RenamingTo(clone Spec) Renaming {
	r := Renaming{
		OldUID: o.UIDBase, NewUID: clone.UIDBase, Hostname: clone.Hostname,
		Addresses: map[netip.Addr]netip.Addr{}, MACs: map[string]net.HardwareAddr{},
	}
	for _, old := range o.NICs {
		var nic NIC
		if i := slices.IndexFunc(clone.NICs, func(n NIC) bool { return n.Index == old.Index }); i >= 0 {
			nic = clone.NICs[i]
		}
		r.pairAddresses(old.Addresses, nic.Addresses)
		r.pairMACs(old.MAC, nic.MAC)
	}
	return r
}

func (r Renaming) pairAddresses(old, unused []netip.Prefix) {
	unused = slices.Clone(unused)
	for _, p := range old {
		r.Addresses[p.Addr()] = p.Addr()
		i := slices.IndexFunc(unused, func(u netip.Prefix) bool { return u.Addr().Is4() == p.Addr().Is4() })
		if i >= 0 {
			r.Addresses[p.Addr()] = unused[i].Addr()
			unused = slices.Delete(unused, i, i+1)
		}
	}
}

func (r Renaming) pairMACs(old, own string) {
	const length = 6
	from, _ := net.ParseMAC(old)
	to, _ := net.ParseMAC(own)
	if len(from) == length && len(to) == length {
		r.MACs[from.String()] = to
		r.Addresses[linkLocal(from)] = linkLocal(to)
	}
}

// linkLocal returns the IPv6 address that the kernel derives from a MAC address (RFC 4291, appendix A).
func linkLocal(m net.HardwareAddr) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
}

// ID translates a user or group ID of the host. One outside of the original's range stays.
func (r Renaming) ID(id uint32) uint32 {
	if id < r.OldUID || id-r.OldUID >= UIDs {
		return id
	}
	return id - r.OldUID + r.NewUID
}

// Address translates an address, also an IPv4-mapped one. One that the original did not have stays.
func (r Renaming) Address(a netip.Addr) netip.Addr {
	own, known := r.Addresses[a.Unmap().WithZone("")]
	switch {
	case !known:
		return a
	case a.Is4In6():
		return netip.AddrFrom16(own.As16())
	}
	return own.WithZone(a.Zone())
}

// IsInternal reports whether both ends of a connection are in the original.
func (r Renaming) IsInternal(local, remote netip.Addr) bool {
	_, isOwn := r.Addresses[remote.Unmap().WithZone("")]
	return isOwn || remote == local || remote.Unmap().IsLoopback()
}
