package agent

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/defaultnetwork"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// initFile holds the InitCluster command until it is committed, so that a crash in between loses nothing.
const initFile = "init.json"

// handleInit creates a cluster with this host as its first member.
func (a *Agent) handleInit(r *http.Request, req api.InitRequest) (any, error) {
	a.membershipMu.Lock()
	defer a.membershipMu.Unlock()
	if a.node.Load() != nil {
		return nil, errAlreadyMember()
	}
	defer a.dropUnusedKey()
	if err := a.chooseRole(false); err != nil {
		return nil, err
	}
	p, err := a.propose(req)
	if err != nil {
		return nil, err
	}
	first, id, err := a.newCluster(p)
	if err != nil {
		return nil, err
	}
	if err := a.connectAnd(r.Context(), p.Attachment, func() error { return a.found(p, first, id) }); err != nil {
		return nil, err
	}
	n := a.node.Load()
	if err := a.finishInit(r.Context(), n.store, first); err != nil {
		return nil, err
	}
	a.log.Info("created a cluster", "id", first.Settings.ID)
	n.orphans.Wait(r.Context())
	return a.server.Status(r), nil
}

// found saves the connection, the first command and the identity of a new cluster, and starts the node.
func (a *Agent) found(p defaultnetwork.Proposal, first state.InitCluster, id *trust.Identity) error {
	if err := a.saveConnection(connection{p.Attachment, p.NAT}); err != nil {
		return err
	}
	raw, err := json.Marshal(first)
	if err != nil {
		return err
	}
	if err := os.WriteFile(a.initPath(), raw, 0o600); err != nil {
		return fmt.Errorf("failed to save the new cluster's settings: %w", err)
	}
	if err := recovery.Create(a.recoveryPaths(), cluster.Epoch{}); err != nil {
		return err
	}
	if err := trust.SaveIdentity(a.identityDir(), id); err != nil {
		return err
	}
	if _, err := a.startNode(id); err != nil {
		return errors.Join(err, os.RemoveAll(a.identityDir()), os.Remove(a.initPath()))
	}
	return nil
}

// handleProposal returns the network that handleInit would create.
func (a *Agent) handleProposal(_ *http.Request, req api.InitRequest) (any, error) {
	a.membershipMu.Lock()
	defer a.membershipMu.Unlock()
	if a.node.Load() != nil {
		return nil, errAlreadyMember()
	}
	defer a.dropUnusedKey()
	if err := a.checkRuntime(); err != nil {
		return nil, err
	}
	p, err := a.propose(req)
	if err == nil {
		_, _, err = a.newCluster(p) // validates the pool
	}
	return api.NetworkProposal{
		NAT: p.NAT, Encrypted: p.Encrypted, Pool: p.Pool, Bridge: p.Bridge, Uplink: p.Uplink,
	}, err
}

func (a *Agent) propose(req api.InitRequest) (defaultnetwork.Proposal, error) {
	host, err := a.surveyHost()
	if err != nil {
		return defaultnetwork.Proposal{}, err
	}
	return host.Init(req)
}

func errAlreadyMember() error {
	return api.Errorf(api.CodeConflict, "see 'vzcluster status'", "this host already belongs to a cluster")
}

func (a *Agent) initPath() string { return filepath.Join(a.cfg.DataDir, initFile) }

// newCluster generates the CA, keys and settings, and validates them against an empty state. It writes only the
// host's WireGuard key.
func (a *Agent) newCluster(p defaultnetwork.Proposal) (state.InitCluster, *trust.Identity, error) {
	var first state.InitCluster
	var err error
	pool := cluster.Settings{
		NAT: p.NAT, Pool: p.Pool.Prefix, PoolFirst: p.Pool.First, PoolLast: p.Pool.Last, Gateway: p.Pool.Gateway,
		Encrypted: p.Encrypted,
	}
	raw := make([]byte, 8)
	_, _ = rand.Read(raw) // never fails
	pool.ID = hex.EncodeToString(raw)
	pool.GossipKey = trust.NewGossipKey()
	if pool.CACert, pool.CAKey, err = trust.NewCA(pool.ID); err != nil {
		return first, nil, err
	}
	key, csr, err := trust.NewKeyAndCSR(a.cfg.Name)
	if err != nil {
		return first, nil, err
	}
	cert, pinned, err := trust.Issue(pool.CACert, pool.CAKey, csr, a.cfg.Name, []string{a.cfg.Advertise})
	if err != nil {
		return first, nil, err
	}
	first = state.InitCluster{Settings: pool, Host: a.hostRecord(pinned)}
	state, _, err := state.NewState().Apply(first)
	if err != nil {
		return first, nil, err
	}
	id := &trust.Identity{
		Name: a.cfg.Name, CertPEM: cert, KeyPEM: key, CACertPEM: pool.CACert, GossipKey: pool.GossipKey,
		Roster: trust.RosterOf(state, ""),
	}
	id.Admissions, err = id.Admit(cert, id.Roster.Version)
	return first, id, err
}

// hostRecord returns the record of this host.
func (a *Agent) hostRecord(key string) cluster.Host {
	return cluster.Host{
		Name: a.cfg.Name, Address: a.cfg.Advertise, Gossip: a.cfg.Gossip.Advertise, State: cluster.HostActive,
		Voter: true, Capacity: a.cfg.Capacity.Resources(), Labels: a.cfg.Labels, Key: key,
		Joined: time.Now().UTC(), Version: a.deps.Version, CPUClass: a.deps.CPUClass, WireGuard: a.wireGuard(),
		Level: a.deps.Level,
	}
}

// finishInit bootstraps raft and commits the settings (idempotent).
func (a *Agent) finishInit(ctx context.Context, s *store.Store, first state.InitCluster) error {
	if err := s.Raft.Bootstrap(a.cfg.Name, a.cfg.Name); err != nil {
		return fmt.Errorf("failed to bootstrap the replicated state: %w", err)
	}
	for _, mine := s.Leader(); !mine; _, mine = s.Leader() {
		if err := s.WaitForChange(ctx); err != nil {
			return fmt.Errorf("failed to become the leader of the new cluster: %w", err)
		}
	}
	_, err := s.Commit(ctx, first)
	if err == nil && s.State().Policy() == (cluster.Policy{}) { // keep a policy that was set after an interrupted init
		_, err = s.Commit(ctx, state.SetPolicy{Policy: cluster.NewPolicy()})
	}
	if err == nil { // an agent of a lower level stops at this entry
		_, err = s.Commit(ctx, state.RaiseLevel{Level: a.deps.Level})
	}
	if err != nil {
		return fmt.Errorf("failed to commit the cluster's settings: %w", err)
	}
	return os.Remove(a.initPath())
}

// resumeInit finishes an init that a crash interrupted.
func (a *Agent) resumeInit(s *store.Store) error {
	raw, err := os.ReadFile(a.initPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var first state.InitCluster
	if err == nil {
		err = json.Unmarshal(raw, &first)
	}
	if err != nil {
		return fmt.Errorf("failed to resume the interrupted init; remove %s and run it again: %w", a.cfg.DataDir, err)
	}
	return a.finishInit(a.ctx, s, first)
}
