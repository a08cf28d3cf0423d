package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// defaultTokenTTL is the default lifetime of a join token.
const defaultTokenTTL = time.Hour

// rotationWait limits how long a request waits for a rotation of the CA.
const rotationWait = 2 * time.Minute

// handleEnroll admits a host with a valid token. It issues the certificate, then commits the host, which atomically
// consumes the token.
func (ha *hostAPI) handleEnroll(r *http.Request, req api.EnrollRequest) (any, error) {
	token, err := trust.ParseToken(req.Token)
	if err != nil {
		return nil, err
	}
	s := ha.Store.State()
	now := ha.Store.Date()
	settings := s.Settings()
	if settings == nil {
		return nil, rpc.ErrNoQuorum()
	}
	if hash, err := trust.CAHash(settings.CACert); err != nil || hash != token.CAHash {
		return nil, api.Errorf(api.CodeDenied, "",
			"the token belongs to another cluster, or to a CA that was rotated since; "+
				"run 'vzcluster token create' in this cluster")
	}
	if err := trust.Check(s.Token(token.ID), token.Secret, ha.Store.CredentialTime()); err != nil {
		return nil, err
	}
	joining := &cluster.Host{Name: req.Name, Witness: req.Witness, WireGuard: req.WireGuard, Level: req.Level}
	if err := s.CheckMayJoin(joining); err != nil {
		return nil, err
	}
	if err := s.Level().CheckRunsAt(req.Level.OrFirst()); err != nil { // the log may have no RaiseLevel
		return nil, err
	}
	if req.DryRun {
		return api.EnrollReply{Network: api.NewNetwork(s.Network(cluster.DefaultNetwork))}, nil
	}
	cert, key, err := trust.Issue(settings.CACert, settings.CAKey, req.CSR, req.Name, []string{req.Address})
	if err != nil {
		return nil, err
	}
	if err := ha.removeReplaced(r.Context(), req.Name); err != nil {
		return nil, err
	}
	_, err = store.CommitAs[*cluster.Host](r.Context(), ha.Store, state.AddHost{
		Host: cluster.Host{
			Name: req.Name, Address: req.Address, Gossip: req.Gossip, State: cluster.HostActive, Capacity: req.Capacity,
			Labels: req.Labels, Key: key, Joined: now, Version: req.Version, Witness: req.Witness,
			CPUClass: req.CPUClass, WireGuard: req.WireGuard, Level: req.Level,
		},
		TokenID: token.ID, At: now,
	})
	if err != nil {
		return nil, err
	}
	ha.Log.Info("admitted a host", "name", req.Name, "address", req.Address)
	admitted := ha.Store.State()
	roster := trust.RosterOf(admitted, "")
	if roster.Keys[req.Name] != key {
		return nil, api.Errorf(api.CodeConflict, "join again with a new token", "host %q was removed while it joined",
			req.Name)
	}
	reply := api.EnrollReply{
		Cert: cert, CACert: settings.CACert, GossipKey: admitted.Settings().GossipKey,
		OtherGossipKey: admitted.Trust().OtherGossipKey,
		HostKeys:       roster.Keys, TrustVersion: roster.Version, Epoch: ha.Epoch,
	}
	if reply.Admissions, err = ha.Peers.Credentials.Identity().Admit(cert, roster.Version); err != nil {
		return nil, err
	}
	for _, h := range s.Hosts() {
		reply.Gossip = append(reply.Gossip, h.Gossip)
		reply.Hosts = append(reply.Hosts, h.Address)
	}
	return reply, nil
}

// removeReplaced frees the name of a reinstalled host. It removes the old record only if that host is down, owns
// nothing and is not a voter.
func (ha *hostAPI) removeReplaced(ctx context.Context, name string) error {
	s := ha.Store.State()
	if h := s.Host(name); h == nil || h.Voter || ha.Peers.Alive(name) {
		return nil
	}
	_, err := ha.Store.Commit(ctx, state.RemoveHost{Name: name})
	if errors.Is(err, cluster.ErrConflict) {
		return nil
	}
	return err
}

func (ha *hostAPI) handleTokenCreate(r *http.Request, req api.TokenRequest) (any, error) {
	if req.TTL == 0 {
		req.TTL = api.Duration(defaultTokenTTL)
	}
	// The token names the CA, so it must not be one that is about to be replaced or that some hosts do not use yet.
	ctx, cancel := context.WithTimeout(r.Context(), rotationWait)
	defer cancel()
	if ha.Store.WaitFor(ctx,
		func(s *state.State) bool { return !s.Trust().Due && s.Trust().Phase != cluster.RotationDistribute }) != nil {
		return nil, api.Errorf(api.CodeTimeout, "see 'vzcluster cert status', and try again",
			"cannot create a join token while the CA is being rotated")
	}
	settings := ha.Store.State().Settings()
	if settings == nil {
		return nil, rpc.ErrNoQuorum()
	}
	text, rec, err := trust.NewToken(settings.CACert, time.Duration(req.TTL), ha.Store.Date())
	if err != nil {
		return nil, err
	}
	if err := ha.Store.CheckUsable(rec.Expires); err != nil {
		return nil, err
	}
	if _, err := store.CommitAs[*cluster.Token](r.Context(), ha.Store, state.AddToken{Token: rec}); err != nil {
		return nil, err
	}
	return api.TokenReply{Token: text, ID: rec.ID, Expires: rec.Expires}, nil
}

// handleTokens lists the tokens without their secrets.
func (ha *hostAPI) handleTokens(*http.Request) (any, error) {
	return api.ConvertAll(ha.Store.State().Tokens(), api.NewToken), nil
}

func (ha *hostAPI) handleTokenRevoke(r *http.Request) (any, error) {
	return ha.Store.Commit(r.Context(), state.RevokeToken{ID: r.PathValue("id")})
}

// handleMembership tells a host whether it was removed. Only the leader ever reports that it was.
func (ha *hostAPI) handleMembership(w http.ResponseWriter, r *http.Request) {
	name, key, _ := trust.PeerOf(*r.TLS)
	if r.Method == http.MethodPost { // the removed host has stopped its containers
		_, err := ha.Store.Commit(r.Context(), state.ReleaseVolumes{Key: key})
		rpc.Respond(w, struct{}{}, err)
		return
	}
	var reply peer.MembershipReply
	if leader, isLeader := ha.Store.Leader(); !isLeader {
		reply.Leader = ha.Peers.Book.Locate(leader, ha.Store.State().Host(leader))
	} else if ha.Store.Raft.Barrier(r.Context()) == nil {
		h := ha.Store.State().Host(name)
		reply.Gone = h == nil || h.Key != key
	}
	rpc.Respond(w, reply, nil)
}
