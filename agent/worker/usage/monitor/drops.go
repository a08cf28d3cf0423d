package monitor

import (
	"net/netip"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// The flags that relax the source filter.
const (
	allowSource = "--allow-source"
	filterOff   = "--filter-off"
	serveDHCP   = "--feature " + cluster.FeatureDHCPServer
)

// SettingFor returns the flag that allows the frames which are dropped for a reason.
func SettingFor(reason runtime.DropReason) string {
	switch reason {
	case runtime.DropSource, runtime.DropClaim:
		return allowSource
	case runtime.DropDHCPServer:
		return serveDHCP
	}
	return filterOff
}

// describeDrops adds to each count of a container how such frames can be allowed. It omits removed interfaces.
func describeDrops(s *state.State, c *cluster.Container, drops []runtime.Drop) (all []api.Drop) {
	for _, d := range drops {
		nic, exists := c.NICAt(d.Index)
		if !exists {
			continue
		}
		out := api.Drop{Interface: nic.Name, Reason: string(d.Reason), Frames: d.Frames}
		if d.Address.IsValid() {
			out.Address = d.Address.String()
		}
		if flags, err := allowWith(s, c, nic.Name, d); err != nil {
			out.Refusal = err.Error()
		} else {
			out.AllowWith = flags
		}
		all = append(all, out)
	}
	return all
}

// allowWith returns the flags that allow frames like those of d, or "" if they are allowed. A list replaces the present
// one, so the flags repeat that. The error says why the cluster would refuse them.
func allowWith(s *state.State, c *cluster.Container, nic string, d runtime.Drop) (string, error) {
	switch flag := SettingFor(d.Reason); {
	case slices.Contains(c.FilterOff, nic), flag == serveDHCP && slices.Contains(c.Features, cluster.FeatureDHCPServer):
		return "", nil
	case flag == serveDHCP:
		return flag, s.CheckDHCPServer(c)
	case flag == filterOff:
		off := cluster.FilterExceptions{FilterOff: append(slices.Clone(c.FilterOff), nic)}
		return off.ExceptionFlags(), s.CheckFilterOff(c, nic)
	}
	source := cluster.AllowedSource{NIC: nic, Prefix: netip.PrefixFrom(d.Address, d.Address.BitLen())}
	word := source.String()
	err := error(nil)
	if _, invalid := cluster.ParseAllowedSource(word); invalid == nil {
		err = s.CheckAllowedSource(c, source)
	} else if nic == "eth0" {
		word = "ADDR"
	} else {
		word = nic + "=ADDR"
	}
	return cluster.FilterExceptions{AllowedSources: append(slices.Clone(c.AllowedSources), word)}.ExceptionFlags(), err
}
