package agent

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/recovery"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// joinTimeout limits how long a join may take.
const joinTimeout = 30 * time.Second

// handleJoin makes this host a member of an existing cluster.
func (a *Agent) handleJoin(r *http.Request, req api.JoinRequest) (any, error) {
	a.membershipMu.Lock()
	defer a.membershipMu.Unlock()
	if a.node.Load() != nil {
		return nil, errAlreadyMember()
	}
	if err := config.CheckAddress("address", req.Address); err != nil || req.Address == "" {
		return nil, api.Errorf(api.CodeUsage, "use the host:port of any cluster host, such as 192.0.2.1:7443",
			"invalid address %q", req.Address)
	}
	defer a.dropUnusedKey()
	if err := a.chooseRole(req.Witness); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), joinTimeout)
	defer cancel()
	join := a.joinAsHost
	if req.Witness {
		join = a.enter
	}
	if err := join(ctx, req); err != nil {
		return nil, err
	}
	n := a.node.Load()
	if !n.store.WaitReplayed(ctx) {
		return nil, api.Errorf(api.CodeTimeout, "check that the other hosts can reach "+a.cfg.Advertise,
			"the cluster admitted this host but did not reach it within %s", joinTimeout)
	}
	a.log.Info("joined a cluster", "by", req.Address)
	if !n.witness {
		n.orphans.Wait(ctx)
	}
	return a.server.Status(r), nil
}

// joinAsHost connects this host to the cluster's network and enters the cluster.
func (a *Agent) joinAsHost(ctx context.Context, req api.JoinRequest) error {
	enter := func(c connection) error {
		if err := a.saveConnection(c); err != nil {
			return err
		}
		return a.enter(ctx, req)
	}
	if a.cfg.Network.Address == "" {
		if err := a.checkPorts(); err != nil { // before the network changes
			return err
		}
		c, err := a.planJoin(ctx, req)
		if err != nil {
			return err
		}
		return a.connectAnd(ctx, c.Attachment, func() error { return enter(c) })
	}
	// The host may reach the cluster only from that address, so it connects first. The configuration says how.
	host, err := a.surveyHost()
	if err != nil {
		return err
	}
	at, err := host.Attach(api.Network{}, req.Uplink)
	if err != nil {
		return err
	}
	return a.connectAnd(ctx, at, func() error {
		c, err := a.planJoin(ctx, req)
		if err != nil {
			return err
		}
		return enter(c)
	})
}

// planJoin asks the cluster for its network and chooses how to connect to it. The token stays valid.
func (a *Agent) planJoin(ctx context.Context, req api.JoinRequest) (connection, error) {
	reply, err := callEnroll(ctx, req.Address, api.EnrollRequest{
		Token: req.Token, Name: a.cfg.Name, DryRun: true, WireGuard: a.wireGuard(), Level: a.deps.Level,
	})
	if err != nil {
		return connection{}, err
	}
	host, err := a.surveyHost()
	if err != nil {
		return connection{}, err
	}
	at, err := host.Attach(reply.Network, req.Uplink)
	return connection{at, reply.Network.NAT}, err
}

// enter exchanges the token for an identity, saves it and starts the node.
func (a *Agent) enter(ctx context.Context, req api.JoinRequest) error {
	if err := a.checkPorts(); err != nil {
		return err
	}
	id, reply, err := a.enrollAt(ctx, req)
	if err != nil {
		return err
	}
	if err := recovery.Create(a.recoveryPaths(), reply.Epoch); err != nil {
		return err
	}
	if err := trust.SaveIdentity(a.identityDir(), id); err != nil {
		return err
	}
	_, err = a.startNode(id, reply.Gossip...)
	return err
}

// checkPorts checks that this host can listen on its ports, before the token is consumed.
func (a *Agent) checkPorts() error {
	for key, addr := range map[string]string{"listen": a.cfg.Listen, "gossip.bind": a.cfg.Gossip.Bind} {
		ln, err := listenTCP(addr)
		if err != nil {
			return fmt.Errorf("cannot listen on the address set by %s: %w", key, err)
		}
		ln.Close()
	}
	return nil
}

// listenTCP waits up to a second for a port that is in use. A child process that was forked just before the port was
// closed holds it until its exec.
func listenTCP(addr string) (net.Listener, error) {
	for try := 0; ; try++ {
		ln, err := net.Listen("tcp", addr)
		if try == 50 || !errors.Is(err, syscall.EADDRINUSE) {
			return ln, err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// enrollAt presents the token to a cluster host and returns the identity that the cluster issues.
func (a *Agent) enrollAt(ctx context.Context, req api.JoinRequest) (*trust.Identity, *api.EnrollReply, error) {
	token, err := trust.ParseToken(req.Token)
	if err != nil {
		return nil, nil, err
	}
	key, csr, err := trust.NewKeyAndCSR(a.cfg.Name)
	if err != nil {
		return nil, nil, err
	}
	enroll := api.EnrollRequest{
		Token: req.Token, Name: a.cfg.Name, Address: a.cfg.Advertise, Gossip: a.cfg.Gossip.Advertise, CSR: csr,
		Capacity: a.cfg.Capacity.Resources(), Labels: a.cfg.Labels, Version: a.deps.Version, Witness: req.Witness,
		Level: a.deps.Level,
	}
	if !req.Witness {
		enroll.CPUClass = a.deps.CPUClass
		enroll.WireGuard = a.wireGuard()
	}
	reply, err := callEnroll(ctx, req.Address, enroll)
	if err != nil {
		return nil, nil, err
	}
	if hash, err := trust.CAHash(reply.CACert); err != nil || hash != token.CAHash {
		return nil, nil, api.Errorf(api.CodeDenied, "check the address and the token",
			"the host at %s sent another cluster's CA", req.Address)
	}
	id := &trust.Identity{
		Name: a.cfg.Name, CertPEM: reply.Cert, KeyPEM: key, CACertPEM: reply.CACert, GossipKey: reply.GossipKey,
	}
	id.OtherGossipKey = reply.OtherGossipKey
	id.Admissions = reply.Admissions
	id.Roster = trust.Roster{Version: reply.TrustVersion, Lineage: reply.Epoch.ID, Keys: reply.HostKeys}
	return id, reply, nil
}

// callEnroll sends a request to the host at address, which must have a certificate from the CA that the token names.
func callEnroll(ctx context.Context, address string, req api.EnrollRequest) (*api.EnrollReply, error) {
	token, err := trust.ParseToken(req.Token)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(req)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		d := tls.Dialer{Config: trust.PinnedTLS(token.CAHash, peer.ProtoHTTP)}
		return d.DialContext(ctx, "tcp", addr)
	}}
	defer transport.CloseIdleConnections()
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+api.RouteEnroll.Path(),
		bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	res, err := transport.RoundTrip(post)
	if err != nil {
		return nil, fmt.Errorf("failed to contact the host at %s: %w", address, err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, rpc.ReadError(res)
	}
	var reply api.EnrollReply
	if err := json.NewDecoder(res.Body).Decode(&reply); err != nil {
		return nil, fmt.Errorf("failed to decode the response of the host at %s: %w", address, err)
	}
	return &reply, nil
}
