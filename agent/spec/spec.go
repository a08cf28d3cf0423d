// Package spec translates the replicated state into what a host's runtime needs: container specifications, network
// interfaces, routes and DNS records. It does no I/O.
//
// The one rule for callers: build a specification from the replicated state, never from a checkpoint.
package spec

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/userdata"
	"github.com/vzcluster/vzcluster/runtime"
)

// Builder builds the specifications of containers for one host.
type Builder struct {
	Config config.Config
	// Resolver is set if the agents run a DNS server for DNSDomain.
	Resolver bool
}

// Build returns what the runtime needs to run c. An unknown template or network is cluster.ErrNotFound.
// After an error, the spec still has the CTID and the mounts.
func (b Builder) Build(s *state.State, c *cluster.Container) (runtime.Spec, error) {
	t := s.TemplateOf(c, c.Digest)
	if t == nil {
		partial := runtime.Spec{ID: c.ID, Mounts: Mounts(c)}
		return partial, fmt.Errorf("template %s of container %d: %w", c.Template, c.ID, cluster.ErrNotFound)
	}
	spec := runtime.Spec{
		ID: c.ID, Generation: c.Generation, Name: c.Name, Hostname: c.Hostname, Template: c.Digest, Init: t.Init,
		Systemd: t.Systemd,
		UIDBase: c.UIDBase, DeviceIndex: c.DeviceIndex(), Limits: Limits(c), DNS: b.nameServers(s), Mounts: Mounts(c),
		Nesting: slices.Contains(c.Features, cluster.FeatureNesting), Devices: c.Features.Devices(),
	}
	spec.FullSandboxes = slices.Contains(c.Features, cluster.FeatureFullSandboxes)
	spec.Storage = c.Storage
	spec.WakeOn = wakeOn(c)
	spec.UserData = c.UserData
	spec.FQDN = userdata.FQDN(c.UserData, c.Hostname)
	spec.MaxSavedMemory = s.MaxSavedMemory(c)
	spec.RootLogin = runtime.RootLogin(c.RootLogin)
	app := c.Application.Over(t.Image)
	spec.Env = app.Environment()
	if len(app.Args()) > 0 {
		spec.Systemd = false
		spec.Application = &runtime.Application{
			Args: app.Args(), User: app.User, Dir: app.WorkDir, StopSignal: app.Signal(),
		}
	}
	if b.Resolver {
		spec.Search = []string{DNSDomain}
		if own := overlayResolvers(s, c); own != nil {
			spec.DNS = own
		}
	}
	if len(c.NameServers) > 0 {
		spec.DNS = c.NameServers
	}
	if len(c.SearchDomains) > 0 {
		spec.Search = c.SearchDomains
	}
	spec.DNSSetting = strings.Join(slices.Concat(c.NameServers, c.SearchDomains), " ")
	nics, err := NICs(s, c)
	spec.NICs = WithRates(nics, spec.Limits.Net)
	return spec, err
}

// nameServers returns this host and then other hosts, so that names still resolve after a migration and while this
// host is down. Without a resolver it returns the configured name servers.
func (b Builder) nameServers(s *state.State) []string {
	if !b.Resolver {
		return b.Config.Network.DNS
	}
	var out []string
	if p, err := netip.ParsePrefix(b.Config.Network.Address); err == nil {
		out = append(out, p.Addr().String())
	} else if host, _, err := net.SplitHostPort(b.Config.Advertise); err == nil {
		out = append(out, host)
	}
	for _, h := range s.Workers() {
		host, _, err := net.SplitHostPort(h.Address)
		if err == nil && h.Name != b.Config.Name && len(out) < maxNameServers {
			out = append(out, host)
		}
	}
	return out
}

// Limits converts the limits of c for the runtime.
func Limits(c *cluster.Container) runtime.Limits {
	l := c.Limits
	mask := l.CPUMask
	if mask == cluster.AllCPUs {
		mask = ""
	}
	return runtime.Limits{
		RAM: l.RAM, Swap: l.Swap, Guarantee: c.Rules.Guarantee, SoftRAM: l.SoftRAM,
		MilliCPU: int64(l.MilliCPU), CPUUnits: l.CPUUnits, CPUCount: l.VisibleCPUs(), CPUMask: mask,
		NUMANodes: l.NUMANodes,
		PIDs:      l.PIDs, IOWeight: l.IOWeight, ReadRate: l.ReadRate, WriteRate: l.WriteRate, ReadIOPS: l.ReadIOPS,
		WriteIOPS: l.WriteIOPS,
		Net:       runtime.Rates{In: int64(l.NetIn) / 8, Out: int64(l.NetOut) / 8},
		Disk:      runtime.Space{Bytes: l.Disk, Files: l.Files},
	}
}

// Mounts returns the host directories and volumes that c mounts.
func Mounts(c *cluster.Container) (out []runtime.DirMount) {
	for _, f := range c.Mounts {
		out = append(out, runtime.DirMount{
			Source: f.Source, Path: f.Path, ReadOnly: f.ReadOnly, Shared: f.Shared, Size: f.Size, DeviceIndex: f.Device,
			Storage: f.Storage,
		})
	}
	return out
}

// maxNameServers is the number of resolv.conf entries that a resolver uses.
const maxNameServers = 3

// wakeOn returns the ports that may wake c.
func wakeOn(c *cluster.Container) (all []runtime.PortRange) {
	protocols := map[string]byte{"tcp": syscall.IPPROTO_TCP, "udp": syscall.IPPROTO_UDP}
	for _, text := range c.WakeOn {
		r, _ := cluster.ParseWakePorts(text) // the state has checked it
		all = append(all, runtime.PortRange{Proto: protocols[r.Proto], First: r.First, Last: r.Last})
	}
	return all
}

// VolumesFingerprint identifies the sizes of a container's managed volumes. It is empty if there are none.
func VolumesFingerprint(c *cluster.Container) string {
	var sizes []string
	for _, m := range c.Mounts {
		if m.Managed() {
			sizes = append(sizes, fmt.Sprint(m.Source, "=", m.Size))
		}
	}
	return strings.Join(sizes, " ")
}
