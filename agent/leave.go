package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// ErrLeft is returned by Run when the host is no longer a member of its cluster. Its templates, layers and volumes
// remain. A new agent with the same configuration belongs to no cluster.
var ErrLeft = errors.New("this host has left its cluster")

// leaveMarkerFile holds a leaveMarker. Once it exists, the host's identity is never used again.
const leaveMarkerFile = "left"

// leaveMarker records that this host has left its cluster.
type leaveMarker struct {
	Why   string            `json:"why"`
	Hosts map[string]string `json:"hosts,omitempty"` // name to address; notified once the local containers have stopped
}

// handleLeave handles the leader's notice that this empty host is about to be removed.
func (a *Agent) handleLeave(r *http.Request) (any, error) {
	n := a.node.Load()
	if leader, _ := n.store.Raft.Leader(); leader != rpc.Peer(r) {
		return nil, api.Errorf(api.CodeDenied, "", "%s is not the leader and cannot remove %s", rpc.Peer(r), a.cfg.Name)
	}
	if count := n.store.State().CountOn(a.cfg.Name); count > 0 {
		return nil, api.Errorf(api.CodeConflict, "", "%s cannot leave: it still has %d containers", a.cfg.Name, count)
	}
	return nil, a.leave(leaveMarker{Why: "it left on request"})
}

// watchMembership asks the other hosts whether this host was removed, while it has no leader. A host that was down or
// partitioned during its removal has no other way to find out.
func (a *Agent) watchMembership(ctx context.Context) error {
	n := a.node.Load()
	alone := time.Now()
	for wait.Sleep(ctx, wait.Aligned(a.deps.Timing.DeadHost/4)) == nil {
		if leader, _ := n.store.Raft.Leader(); leader != "" {
			alone = time.Now()
		} else if time.Since(alone) > a.deps.Timing.DeadHost && a.wasRemoved(ctx, n) {
			f := leaveMarker{Why: "it was removed from the cluster", Hosts: map[string]string{}}
			for _, name := range knownHosts(n) {
				f.Hosts[name] = n.store.AddressOf(name)
			}
			return a.leave(f)
		}
	}
	return nil
}

// knownHosts returns the names in the raft configuration and in the address book. The state of a restarted replica may
// be empty, and a replica that has lost its log has no configuration either.
func knownHosts(n *node) (names []string) {
	for _, m := range n.store.Raft.Members() {
		names = append(names, m.Name)
	}
	for _, c := range n.peers.Book.Contacts() {
		names = append(names, c.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// wasRemoved asks every known host whether this host was removed.
func (a *Agent) wasRemoved(ctx context.Context, n *node) bool {
	for _, name := range knownHosts(n) {
		if name == a.cfg.Name {
			continue
		}
		ask, cancel := context.WithTimeout(ctx, 2*peer.DialTimeout)
		var answer peer.MembershipReply
		err := n.peers.Call(ask, name, api.RoutePeerMembership, nil, &answer)
		cancel()
		if err == nil && answer.Gone {
			return true
		}
		n.peers.Book.AddMissing(answer.Leader) // the next round asks it
	}
	return false
}

// leave writes the leave marker and stops the agent.
func (a *Agent) leave(f leaveMarker) error {
	text, err := json.Marshal(f)
	if err == nil {
		err = os.WriteFile(a.leaveMarkerPath(), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to write the leave marker: %w", err)
	}
	a.log.Warn("this host is leaving its cluster", "why", f.Why)
	a.left.Store(true)
	time.AfterFunc(a.deps.Timing.Retry, a.cancel) // leave time to send the response
	return nil
}

func (a *Agent) leaveMarkerPath() string { return filepath.Join(a.cfg.DataDir, leaveMarkerFile) }

// finishLeave removes the cluster's state from a host that has left. It stops the remaining containers, because their
// addresses may be reassigned. Their layers and volumes stay, and become orphans when the host joins a cluster.
func (a *Agent) finishLeave(ctx context.Context) error {
	text, err := os.ReadFile(a.leaveMarkerPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var ids []int
	if a.deps.NoRuntime == nil {
		if ids, err = a.deps.Runtime.Inspector.List(); err != nil {
			return err
		}
	}
	for _, id := range ids {
		if err := a.deps.Runtime.Lifecycle.Stop(ctx, id, 0); err != nil {
			return fmt.Errorf("failed to stop container %d after leaving the cluster: %w", id, err)
		}
	}
	if err := a.releaseFloating(); err != nil {
		return err
	}
	if a.deps.WireGuard != nil {
		if err := a.deps.WireGuard.Remove(); err != nil {
			return err
		}
	}
	a.reportStopped(ctx, text)
	paths := a.recoveryPaths()
	for _, dir := range []string{
		paths.Identity, paths.Raft, paths.Replaced(), paths.Applied, a.eventSpoolPath(), a.leaveMarkerPath(),
	} {
		if err := os.RemoveAll(dir); err != nil {
			return fmt.Errorf("failed to remove the cluster's state after leaving: %w", err)
		}
	}
	return nil
}

// reportStopped tells the former cluster that this host's containers have stopped, which releases their volumes. If no
// host receives the report, a user must release them.
func (a *Agent) reportStopped(ctx context.Context, left []byte) {
	var f leaveMarker
	id, err := trust.LoadIdentity(a.identityDir())
	var creds *trust.Credentials
	if err == nil {
		creds, err = trust.NewCredentials(id)
	}
	if err = errors.Join(err, json.Unmarshal(left, &f)); err != nil {
		a.log.Debug("failed to report that the containers have stopped", "error", err)
		return
	}
	p := peer.NewClient(creds, a.log)
	if disk, err := recovery.Load(a.recoveryPaths(), a.log); err == nil {
		p.Epoch = disk.Epoch().ID
	}
	p.Address = func(host string) string { return f.Hosts[host] }
	defer p.Transport.CloseIdleConnections()
	for host := range f.Hosts {
		if host == a.cfg.Name {
			continue
		}
		ask, cancel := context.WithTimeout(ctx, 2*peer.DialTimeout)
		if err := p.Call(ask, host, api.RoutePeerReleaseVolumes, nil, nil); err != nil { // only the leader accepts it
			a.log.Debug("failed to report that the containers have stopped", "to", host, "error", err)
		}
		cancel()
	}
}
