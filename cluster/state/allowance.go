package state

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"net/netip"

	"github.com/vzcluster/vzcluster/cluster"
)

// Allowance is something of which a cluster has a fixed number.
type Allowance struct {
	Key        string // identifies it among the others
	What       string // in the plural
	Used, Most int
	Beyond     string // what happens beyond Most, and what to do, as sentences
}

// Percent returns the share that is used, rounded down.
func (a Allowance) Percent() int { return a.Used * 100 / max(a.Most, 1) }

// NearlyUsedUp reports whether the user should be warned.
func (a Allowance) NearlyUsedUp() bool { return a.Percent() >= 90 }

// String says how much is used.
func (a Allowance) String() string {
	return fmt.Sprintf("%d of %d %s are in use", a.Used, a.Most, a.What)
}

// Allowances returns what limits the size of the cluster. It visits every address, so do not call it for each change.
func (s *State) Allowances() []Allowance {
	all := []Allowance{
		{
			"containers", "user ID ranges", s.containers.uids.len(), cluster.MaxContainers,
			"Each container needs one, also in the trash. Empty the trash, or create another cluster.",
		},
		{
			"hosts", "places for hosts", len(s.hosts), cluster.MaxHosts,
			"With more hosts, gossip can fail. Use larger hosts, or create another cluster.",
		},
		{
			"volumes", "device numbers for volumes", s.countManagedVolumes(), cluster.VolumeDevices,
			"Further volumes share numbers, which can prevent live migrations. Remove unused volumes.",
		},
	}
	pools, _ := poolsOf(s.Network("")) // they were validated when they were stored
	for _, p := range pools {
		used, most := s.countAddresses(p)
		all = append(all, Allowance{
			"pool/" + p.prefix.String(), "addresses of the default network " + p.prefix.String(), used, most,
			"Containers keep their addresses in the trash. Empty the trash, or use another network.",
		})
	}
	for _, h := range s.hostList() {
		if s.CountOn(h.Name) > cluster.BridgePorts/2 {
			all = append(all, Allowance{
				"bridge/" + h.Name, "ports of the default network on " + h.Name, s.countBridgePorts(h.Name),
				cluster.BridgePorts, "Further containers cannot start there. Migrate some, or use another network.",
			})
		}
	}
	return all
}

// countBridgePorts returns how many interfaces the started containers of a host have in the default network.
func (s *State) countBridgePorts(host string) (n int) {
	for _, c := range s.On(host) {
		if c.Desired == cluster.WantRunning {
			n += countNICs(c, cluster.DefaultNetwork)
		}
	}
	return n
}

func (s *State) countManagedVolumes() (n int) {
	for _, v := range s.volumes {
		if v.Managed() {
			n++
		}
	}
	return n
}

// countAddresses returns how many addresses of a pool containers have, and how many they can have.
func (s *State) countAddresses(p *addressPool) (used, most int) {
	inRange := func(a netip.Addr) bool { return !a.Less(p.first) && !p.last.Less(a) }
	s.containers.addresses.walk(nil, func(key []byte, _ int) bool {
		if a, _ := netip.AddrFromSlice(key); inRange(a) {
			used++
		}
		return false
	})
	span := new(big.Int).Sub(new(big.Int).SetBytes(p.last.AsSlice()), new(big.Int).SetBytes(p.first.AsSlice()))
	if span.BitLen() > 30 {
		return used, math.MaxInt32
	}
	others := map[netip.Addr]bool{}
	for _, a := range []netip.Addr{p.first, p.last, p.gateway} {
		if inRange(a) && p.reserved(a) != "" {
			others[a] = true
		}
	}
	for a := range s.hostAddresses() {
		if inRange(a) {
			others[a] = true
		}
	}
	return used, int(span.Int64()) + 1 - len(others)
}

// HighestDeviceIndex returns the highest Container.DeviceIndex in the cluster, or 0.
func (s *State) HighestDeviceIndex() int {
	var highest cluster.Container
	if key, _, found := s.containers.uids.root().Maximum(); found {
		highest.UIDBase = binary.BigEndian.Uint32(key)
	}
	return highest.DeviceIndex()
}
