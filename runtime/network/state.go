package network

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
)

// transfer implements runtime.NetworkTransfer.
type transfer struct{ *host }

// layout adds what the host knows to a container's own layout.
type layout struct {
	ConfigHash string // configHash of the NICs that the cluster had configured
	keepnet.Layout
	Neighbours []learned
	Anchors    []runtime.Anchor
	Clients    []runtime.Anchor         `json:",omitempty"` // the anchors that were learned from packets
	Admitted   map[string][]filter.Flow `json:",omitempty"` // the flows of the firewalls, by NIC and set
}

// configHash hashes the NIC settings that are visible inside the container.
func configHash(nics []runtime.NIC) string {
	h := sha256.New()
	for _, nic := range nics {
		fmt.Fprintln(h, naming.Inside(nic), nic.MAC, nic.Addresses, nic.Gateways, nic.Segment.Routed)
	}
	return fmt.Sprintf("%.8x", h.Sum(nil))
}

// appliedHash returns the configHash of the settings that a container has. They differ from nics if a checkpoint has
// overtaken a change, which the restore must then apply.
func appliedHash(id int, nics []runtime.NIC) string {
	wanted := configHash(nics)
	for _, nic := range nics {
		port, _ := find(naming.Port(id, nic.Index)) // the checkpoint reports a missing interface
		if port == nil {
			continue
		}
		if applied := port.Attrs().Alias; applied != "" && applied != wanted {
			return applied
		}
	}
	return wanted
}

// Settings implements runtime.Network.
func (*transfer) Settings(pid int) (b []byte, err error) {
	err = InNamespace(pid, func() error {
		sysctls, err := keepnet.ReadSysctls()
		if err == nil {
			b, err = json.Marshal(sysctls)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to read the network sysctls of the container: %w", err)
	}
	return b, nil
}

// SaveState implements runtime.Network.
func (t *transfer) SaveState(id, pid int, nics []runtime.NIC) (own runtime.NetworkState, err error) {
	l := layout{ConfigHash: appliedHash(id, nics)}
	open := sync.OnceValues(func() (ends map[runtime.FlowEnd]bool, err error) {
		err = InNamespace(pid, func() (err error) {
			ends, err = flows.OpenEnds()
			return err
		})
		return ends, err
	})
	if l.Anchors, err = t.anchorsOf(nics); err == nil {
		l.Anchors, err = t.steering.WithoutClosed(l.Anchors, open)
	}
	if err != nil {
		return own, fmt.Errorf("failed to list the connections through NAT of container %d: %w", id, err)
	}
	if l.Clients, err = t.steering.ClientsOf(id, nics, open); err != nil {
		return own, fmt.Errorf("failed to list the clients of container %d: %w", id, err)
	}
	l.Admitted = map[string][]filter.Flow{}
	for _, nic := range nics {
		if err := t.rules.Firewall(id, nic).Save(l.Admitted, open); err != nil {
			return own, fmt.Errorf("failed to list the connections through the firewall of container %d: %w", id, err)
		}
	}
	err = belowHost(pid, func(host *os.File) (err error) {
		if l.Neighbours, err = readNeighbours(); err != nil {
			return err
		}
		return l.Read(nics, host)
	})
	if err != nil {
		return own, fmt.Errorf("failed to read the network state of the container: %w", err)
	}
	own.Layout, err = json.Marshal(l)
	return own, err
}

// belowHost is InNamespace for a function that also needs the host's network namespace.
func belowHost(pid int, f func(host *os.File) error) error {
	host, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer host.Close()
	return InNamespace(pid, func() error { return f(host) })
}

// SaveFirewall implements runtime.Network.
func (*transfer) SaveFirewall(pid int, to io.Writer) error {
	if err := InNamespace(pid, func() error { return keepnet.SaveFirewall(to) }); err != nil {
		return fmt.Errorf("failed to save the firewall of the container: %w", err)
	}
	return nil
}

// savedState is a decoded runtime.NetworkState.
type savedState struct {
	layout
	settings keepnet.Sysctls
}

func decodeState(id int, own runtime.NetworkState) (*savedState, error) {
	var saved savedState
	for b, to := range map[*[]byte]any{&own.Settings: &saved.settings, &own.Layout: &saved.layout} {
		if err := json.Unmarshal(*b, to); err != nil && *b != nil {
			return nil, fmt.Errorf("failed to decode the network state of container %d: %w", id, err)
		}
	}
	return &saved, nil
}

// AdaptState implements runtime.Network. The hash stays that of the original, so a restore also configures the NICs.
func (*transfer) AdaptState(id int, own runtime.NetworkState, r runtime.Renaming) (runtime.NetworkState, error) {
	saved, err := decodeState(id, own)
	if err != nil {
		return own, err
	}
	saved.settings.Adapt(r)
	if err := saved.Adapt(r); err != nil {
		return own, fmt.Errorf("failed to decode the network state of container %d: %w", id, err)
	}
	if own.Settings, err = json.Marshal(saved.settings); err != nil {
		return own, err
	}
	own.Layout, err = json.Marshal(layout{ConfigHash: saved.ConfigHash, Layout: saved.Layout})
	return own, err
}

// RestoreState implements runtime.Network.
func (t *transfer) RestoreState(id, pid int, nics []runtime.NIC, own runtime.NetworkState, whole bool) error {
	l, err := decodeState(id, own)
	if err != nil {
		return err
	}
	if err := errors.Join(t.steering.Replace(nics, l.Anchors), t.steering.RestoreClients(nics, l.Clients)); err != nil {
		return err
	}
	for _, nic := range nics {
		if err := t.rules.Firewall(id, nic).Restore(l.Admitted); err != nil {
			return fmt.Errorf("failed to restore the connections through the firewall of container %d: %w", id, err)
		}
	}
	t.known.Store(id, l.Neighbours)
	var now time.Time // a migration is short, and the clocks of its hosts may differ
	if !whole {
		now = time.Now()
	}
	if err := t.tunnels.hold(id, pid, l.Tunnels(now)); err != nil {
		return fmt.Errorf("failed to keep the WireGuard keys of container %d: %w", id, err)
	}
	return t.writeState(id, pid, nics, l, whole)
}

// writeState applies the part of the state that is inside the container's namespace.
func (t *transfer) writeState(id, pid int, nics []runtime.NIC, l *savedState, whole bool) error {
	return InNamespace(pid, func() error {
		if err := t.reportLost(id, l.Write(pid, l.settings), whole); err != nil {
			return err
		}
		if l.ConfigHash != "" && l.ConfigHash != configHash(nics) { // the NICs changed while it was suspended
			return configure(nics)
		}
		return nil
	})
}

// RestoreFirewall implements runtime.Network.
func (t *transfer) RestoreFirewall(id, pid int, saved io.Reader, whole bool) error {
	return InNamespace(pid, func() error {
		lost, err := keepnet.RestoreFirewall(saved, pid)
		if err != nil {
			return fmt.Errorf("failed to decode the firewall of container %d: %w", id, err)
		}
		return t.reportLost(id, lost, whole)
	})
}

// reportLost returns an error for a part of the state that was not restored if whole is set, and logs it otherwise.
// The loss of a WireGuard interface is always an error, because its traffic would take other routes unencrypted.
func (t *transfer) reportLost(id int, lost error, whole bool) error {
	if lost != nil && whole {
		return fmt.Errorf("cannot restore the network configuration that container %d made itself; "+
			"remove it, or migrate with --offline: %w", id, lost)
	}
	if errors.Is(lost, keepnet.ErrWireGuard) {
		return lost
	}
	if lost != nil {
		t.log.Warn("failed to restore part of a container's own network configuration", "container", id, "error", lost)
	}
	return nil
}

// Immovable implements runtime.Network.
func (*transfer) Immovable(id, pid int) (found []string, err error) {
	var ends []uint32
	for _, name := range naming.Ports(id) {
		if port, _ := find(name); port != nil {
			ends = append(ends, uint32(port.Attrs().Index))
		}
	}
	err = belowHost(pid, func(host *os.File) (err error) {
		found, err = keepnet.Unmigratable(ends, host)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to inspect the network of the container: %w", err)
	}
	return found, nil
}

// KernelNeeds implements runtime.Network.
func (*transfer) KernelNeeds(pid int) (needs []string, err error) {
	err = InNamespace(pid, func() error {
		uses, err := keepnet.UsesWireGuard()
		if uses {
			needs = append(needs, runtime.WireGuardFeature)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("failed to list the interfaces of the container: %w", err)
	}
	return needs, nil
}

// KernelLacks returns the features that KernelNeeds can name and this kernel does not have.
func KernelLacks() []string {
	if errors.Is(wireguard.Supported(), wireguard.ErrMissing) {
		return []string{runtime.WireGuardFeature}
	}
	return nil
}

func (t *transfer) anchorsOf(nics []runtime.NIC) ([]runtime.Anchor, error) {
	return t.steering.AnchorsOf(nics,
		filter.Gateway{Floating: t.floating.Addresses, MAC: func(s runtime.Segment) (string, error) {
			vxlan, err := find(t.uplink(s))
			if vxlan == nil {
				return "", errors.Join(err, fmt.Errorf("overlay %d has no interface", s.VNI))
			}
			return vxlan.Attrs().HardwareAddr.String(), nil
		}})
}
