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
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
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
	if err := a.chooseRole(false); err != nil {
		return nil, err
	}
	first, id, err := a.newCluster(req)
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(first)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(a.initPath(), raw, 0o600); err != nil {
		return nil, fmt.Errorf("failed to save the new cluster's settings: %w", err)
	}
	if err := recovery.Create(a.recoveryPaths(), cluster.Epoch{}); err != nil {
		return nil, err
	}
	if err := trust.SaveIdentity(a.identityDir(), id); err != nil {
		return nil, err
	}
	n, err := a.startNode(id)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(a.identityDir()), os.Remove(a.initPath()))
	}
	if err := a.finishInit(r.Context(), n.store, first); err != nil {
		return nil, err
	}
	a.log.Info("created a cluster", "id", first.Settings.ID)
	n.orphans.Wait(r.Context())
	return a.server.Status(r), nil
}

func errAlreadyMember() error {
	return api.Errorf(api.CodeConflict, "see 'vzcluster status'", "this host already belongs to a cluster")
}

func (a *Agent) initPath() string { return filepath.Join(a.cfg.DataDir, initFile) }

// newCluster generates the CA, keys and settings, and validates them against an empty state. It writes nothing.
func (a *Agent) newCluster(req api.InitRequest) (cluster.InitCluster, *trust.Identity, error) {
	var first cluster.InitCluster
	pool, err := a.poolSettings(req)
	if err != nil {
		return first, nil, err
	}
	raw := make([]byte, 8)
	_, _ = rand.Read(raw) // never fails
	pool.ID, pool.GossipKey = hex.EncodeToString(raw), trust.NewGossipKey()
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
	first = cluster.InitCluster{Settings: pool, Host: a.hostRecord(pinned)}
	state, _, err := cluster.NewState().Apply(first)
	if err != nil {
		return first, nil, err
	}
	id := &trust.Identity{
		Name: a.cfg.Name, CertPEM: cert, KeyPEM: key, CACertPEM: pool.CACert, GossipKey: pool.GossipKey, Roster: trust.RosterOf(state, ""),
	}
	id.Admissions, err = id.Admit(cert, id.Roster.Version)
	return first, id, err
}

// hostRecord returns the record of this host.
func (a *Agent) hostRecord(key string) cluster.Host {
	return cluster.Host{
		Name: a.cfg.Name, Address: a.cfg.Advertise, Gossip: a.cfg.Gossip.Advertise, State: cluster.HostActive,
		Voter: true, Capacity: a.cfg.Capacity.Resources(), Labels: a.cfg.Labels, Key: key,
		Joined: time.Now().UTC(), Version: a.deps.Version,
	}
}

// poolSettings returns the address pool of the request, with defaults from the configuration.
func (a *Agent) poolSettings(req api.InitRequest) (cluster.Settings, error) {
	n := a.cfg.Network
	if req.Pool != "" {
		n.Pool, n.PoolFirst, n.PoolLast, n.Gateway = req.Pool, "", "", ""
	}
	for to, v := range map[*string]string{&n.PoolFirst: req.PoolFirst, &n.PoolLast: req.PoolLast, &n.Gateway: req.Gateway} {
		if v != "" {
			*to = v
		}
	}
	if err := config.CheckPool(n); err != nil {
		return cluster.Settings{}, api.Errorf(api.CodeUsage, "", "%v", err)
	}
	p := netip.MustParsePrefix(n.Pool).Masked()
	if n.PoolFirst == "" {
		n.PoolFirst = config.UpperHalf(p).Next().String()
	}
	if n.PoolLast == "" {
		n.PoolLast = config.LastAddress(p).String()
	}
	return cluster.Settings{Pool: p.String(), PoolFirst: n.PoolFirst, PoolLast: n.PoolLast, Gateway: n.Gateway}, nil
}

// finishInit bootstraps raft and commits the settings (idempotent).
func (a *Agent) finishInit(ctx context.Context, s *store.Store, first cluster.InitCluster) error {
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
		_, err = s.Commit(ctx, cluster.SetPolicy{Policy: cluster.NewPolicy()})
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
	var first cluster.InitCluster
	if err == nil {
		err = json.Unmarshal(raw, &first)
	}
	if err != nil {
		return fmt.Errorf("failed to resume the interrupted init; remove %s and run it again: %w", a.cfg.DataDir, err)
	}
	return a.finishInit(a.ctx, s, first)
}
