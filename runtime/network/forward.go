package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/flows"
)

// forward forwards ports of this host to containers on any host. Forwarded packets are masqueraded, unless their
// replies return through this host anyway.
func (n *Network) forward(all []runtime.Forward, pools []runtime.AddressRange) error {
	n.routesMu.Lock()
	defer n.routesMu.Unlock()
	if len(all) == 0 && !n.mayHaveForwards {
		return nil
	}
	for _, v6 := range []bool{false, true} {
		var some []runtime.Forward
		for _, f := range all {
			if f.To.Addr().Is6() == v6 {
				some = append(some, f)
			}
		}
		if len(some) == 0 && !n.mayHaveForwards {
			continue
		}
		if err := n.installForwards(some, pools, v6); err != nil {
			return fmt.Errorf("cannot forward published ports to containers: %w", err)
		}
	}
	n.relays.set(all, n.log)
	all = slices.Clone(all)
	for i := range all {
		all[i].Link = netip.Prefix{} // connections survive a change of it
	}
	gone := slices.DeleteFunc(n.forwards, func(f runtime.Forward) bool { return slices.Contains(all, f) })
	n.mayHaveForwards = len(all) > 0
	n.forwards = all
	return endFlows(gone)
}

// endFlows resets the connections of removed forwards and deletes their conntrack entries, so that further packets
// match the new rules.
func endFlows(gone []runtime.Forward) error {
	if len(gone) == 0 {
		return nil
	}
	all, err := flows.List()
	all = slices.DeleteFunc(all, func(f runtime.Flow) bool {
		return !f.Translated() || !slices.Contains(gone,
			runtime.Forward{Proto: f.Ends[0].Proto, Port: f.Ends[0].To.Port(), To: f.Ends[1].From})
	})
	open := slices.DeleteFunc(slices.Clone(all), func(f runtime.Flow) bool { return !f.Open })
	// The answers of a destroyed container never come, and the other routes must not wait for them.
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	if err := errors.Join(err, flows.Reset(ctx, open), flows.Untrack(all)); err != nil {
		return fmt.Errorf("cannot end the connections of changed published ports: %w", err)
	}
	return nil
}

func (n *Network) installForwards(all []runtime.Forward, pools []runtime.AddressRange, v6 bool) error {
	if len(all) > 0 {
		if err := n.enableForwarding(v6); err != nil {
			return err
		}
		// With br_netfilter, DNAT would happen inside the bridge, which never sends a frame back out of the port that
		// it came from.
		if err := disableBridgeNetfilter(v6); err != nil {
			return err
		}
	}
	return nil
}

func disableBridgeNetfilter(v6 bool) error {
	sysctl := "/proc/sys/net/bridge/bridge-nf-call-iptables"
	if v6 {
		sysctl = "/proc/sys/net/bridge/bridge-nf-call-ip6tables"
	}
	if err := os.WriteFile(sysctl, []byte("0"), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot disable netfilter for bridged packets: %w", err)
	}
	return nil
}

// ipv6Conf has a directory for each interface.
const ipv6Conf = "/proc/sys/net/ipv6/conf"

// keepAcceptingRA makes the host's interfaces accept router advertisements even with IPv6 forwarding on. Otherwise,
// enabling forwarding would remove the default routes learned from them. It skips the ports of containers.
func keepAcceptingRA(conf, lan string) error {
	interfaces, err := os.ReadDir(conf)
	if errors.Is(err, fs.ErrNotExist) { // a host without IPv6
		return nil
	}
	for _, i := range interfaces {
		name := i.Name()
		internal := strings.HasPrefix(name, "vz") && name != lan
		if name == "all" || name == "default" || internal {
			continue
		}
		is := func(key, value string) bool {
			b, err := os.ReadFile(filepath.Join(conf, name, key))
			return err == nil && strings.TrimSpace(string(b)) == value
		}
		if !is("accept_ra", "1") {
			continue
		}
		if name != lan && is("forwarding", "1") { // it already ignored advertisements
			continue
		}
		file := filepath.Join(conf, name, "accept_ra")
		if writeErr := os.WriteFile(file, []byte("2"), 0); writeErr != nil && !errors.Is(writeErr, fs.ErrNotExist) {
			err = errors.Join(err, fmt.Errorf("cannot set accept_ra on %s: %w", name, writeErr))
		}
	}
	return err
}
