package agent

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// rotated waits until a number of rotations have finished, and all running hosts use the result and see each other.
func (l *testCluster) rotated(count uint64) *cluster.Settings {
	l.t.Helper()
	var s *state.State
	eventually(l.t, "the rotation has finished", func() error {
		s = l.leader().node().store.State()
		if t := s.Trust(); t.Rotating() || t.Rotations < count {
			return fmt.Errorf("rotation %d is in phase %q, and another is due: %v", t.Rotations, t.Phase, t.Due)
		}
		for _, h := range l.hosts {
			if h.agent == nil || h.node() == nil {
				continue
			}
			if record := s.Host(h.cfg.Name); !record.Certificate.Reached(s.Trust()) || !l.leader().node().peers.Healthy(h.cfg.Name) {
				return fmt.Errorf("%s is %s and reports %+v", h.cfg.Name, l.leader().node().peers.Condition(h.cfg.Name), record.Certificate)
			}
		}
		return nil
	})
	return s.Settings()
}

// verifiedBy connects like curl with a CA file. It fails if the server asks for a client certificate.
func (h *testHost) verifiedBy(ca []byte, serverName string) error {
	roots, asked := x509.NewCertPool(), false
	roots.AppendCertsFromPEM(ca)
	conn, err := tls.Dial("tcp", h.cfg.Advertise, &tls.Config{
		RootCAs: roots, ServerName: serverName,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			asked = true
			return &tls.Certificate{}, nil
		},
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	if asked {
		return errors.New("the server asks for a client certificate")
	}
	return nil
}

// The CA's key gives nothing, not even against a host that has lost its log and has no leader.
func TestForgedCertificate(t *testing.T) {
	t.Parallel()
	_, hosts := newCluster(t, 2)
	victim, set := hosts[1], hosts[0].node().store.State().Settings()
	genuine := hosts[0].node().peers.Credentials.Identity()
	hosts[0].stop()
	victim.stop()
	must(t, os.RemoveAll(victim.agentPath("raft")))
	victim.start()
	for _, name := range []string{"host1", "new"} {
		key, csr, err := trust.NewKeyAndCSR(name)
		must(t, err)
		id := *genuine // all but the key is public
		id.Name, id.KeyPEM = name, key
		id.CertPEM, _, err = trust.Issue(set.CACert, set.CAKey, csr, name, nil)
		must(t, err)
		forged, err := trust.NewCredentials(&id)
		must(t, err)
		ln, err := net.Listen("tcp", uniqueAddress())
		must(t, err)
		defer ln.Close()
		for _, proto := range []string{peer.ProtoHTTP, peer.ProtoRaft, peer.ProtoMigrate, peer.ProtoEpoch} {
			conf := forged.ClientTLS("", proto)
			conf.VerifyConnection = nil
			conn, err := tls.Dial("tcp", victim.cfg.Listen, conf)
			must(t, err) // in TLS 1.3, the client finishes first
			must(t, conn.SetDeadline(time.Now().Add(waitTimeout)))
			if _, err := conn.Read(make([]byte, 1)); err == nil || err.Error() != "remote error: tls: bad certificate" {
				t.Errorf("%s as a client of %s: %v", name, proto, err)
			}
			conn.Close()

			go func() {
				if conn, err := ln.Accept(); err == nil {
					defer conn.Close()
					_ = tls.Server(conn, forged.ServerTLS(proto)).Handshake()
				}
			}()
			if _, err := victim.node().peers.Dial(t.Context(), "", ln.Addr().String(), proto); !bytes.Contains(fmt.Append(nil, err), []byte("not pinned")) {
				t.Errorf("%s as a server of %s: %v", name, proto, err)
			}
		}
	}
}

func TestRemovedHostIsCutOff(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 3)
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	leader, gone := l.leader(), l.followers()[0]
	old, stolen, token := leader.node().store.State().Settings(), gone.node().peers.Credentials, leader.token(time.Hour)
	open, err := tls.Dial("tcp", leader.cfg.Listen, stolen.ClientTLS("", peer.ProtoRaft))
	must(t, err)
	defer open.Close()

	// The host keeps running, as it would in the hands of an attacker.
	_, err = leader.node().store.Commit(t.Context(), state.RemoveHost{Name: gone.cfg.Name, Force: true})
	must(t, err)
	must(t, open.SetDeadline(time.Now().Add(waitTimeout)))
	if _, err := io.ReadAll(open); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("its raft connection stays open")
	}
	replica := gone.node().store
	gone.waitUntilLeft()
	now := l.rotated(1)
	if bytes.Equal(now.CAKey, old.CAKey) || bytes.Equal(now.GossipKey, old.GossipKey) || now.Trust.OtherGossipKey != nil {
		t.Error("the removed host's secrets are still in use")
	}
	if got := replica.State().Trust().Rotations; got != 0 {
		t.Errorf("the removed host has seen %d rotations", got)
	}
	if code, said := remote(t, leader, stolen.ClientTLS("", peer.ProtoHTTP), "GET", "/v1/containers", ""); code != http.StatusUnauthorized && code != http.StatusForbidden {
		t.Errorf("with its key: %d %s", code, said)
	}
	must(t, leader.verifiedBy(now.CACert, ""))
	if _, err := gone.Join(t.Context(), api.JoinRequest{Address: leader.cfg.Advertise, Token: token}); !bytes.Contains(fmt.Append(nil, err), []byte("rotated")) {
		t.Errorf("a join token from before the rotation: %v", err)
	}
}

// While a host is off, all hosts that it knows are replaced, and the secrets are rotated twice.
func TestHostReturnsToNewHosts(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	first, away := hosts[0], hosts[1]
	away.stop()
	var added []*testHost
	for _, name := range []string{"host3", "host4", "host5"} {
		h := l.host(name)
		_, err := h.Join(t.Context(), api.JoinRequest{Address: first.cfg.Advertise, Token: first.token(time.Hour)})
		must(t, err)
		added = append(added, h)
	}
	_, err := first.node().store.Commit(t.Context(), state.RequestRotation{})
	must(t, err)
	l.rotated(1)
	eventually(t, "three voters", func() error { return threeVoters(first) })
	first.stop()
	l.removeDeadHost(added[0], first)
	now := l.rotated(2)

	away.start()
	l.rotated(2)
	must(t, away.verifiedBy(now.CACert, ""))
	_, err = away.Hosts(t.Context())
	must(t, err)
}

// The whole cluster was off for longer than its certificates live, or had a wrong clock. One host also has a new address.
func TestCertificatesRenewWithoutALeader(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	l.rotated(0)
	state := hosts[0].node().store.State()
	each(hosts, (*testHost).stop)
	for i, years := range []int{1, -1} {
		dir := hosts[i].agentPath("identity")
		id, err := trust.LoadIdentity(dir)
		must(t, err)
		id.CACertPEM = append(id.CACertPEM, '\n') // a CA that differs forces a new certificate
		id, err = id.Updated(state, []string{hosts[i].cfg.Advertise}, time.Now().AddDate(years, 0, 0))
		must(t, err)
		must(t, trust.SaveIdentity(dir, id))
	}
	ca, moved := state.Settings().CACert, hosts[1]
	moved.start() // it does not vote
	eventually(t, "a valid certificate", func() error { return moved.verifiedBy(ca, "") })
	moved.stop()
	moved.cfg.Listen = uniqueAddress()
	moved.cfg.Advertise = moved.cfg.Listen
	each(hosts, (*testHost).start)
	for _, h := range hosts {
		eventually(t, "a certificate for the address", func() error { return h.verifiedBy(ca, "") })
		must(t, h.verifiedBy(ca, h.cfg.Name))
	}
	l.rotated(0)
}

// Containers are created through a follower while the secrets are rotated. A host that is down delays nothing.
func TestRotationUnderLoad(t *testing.T) {
	t.Parallel()
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, realTiming: true}
	l.grow(3)
	hosts, ctx := l.hosts, t.Context()
	eventually(t, "three voters", func() error { return threeVoters(hosts[0]) })
	old := l.rotated(0)
	var load sync.WaitGroup
	load.Go(func() {
		for range 20 {
			if _, err := hosts[1].Create(ctx, api.CreateRequest{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20}, Start: true}); err != nil {
				t.Errorf("create: %v", err)
			}
		}
	})
	defer load.Wait()
	for range 3 {
		_, err := hosts[2].RotateCertificates(ctx)
		must(t, err)
	}
	load.Wait()
	l.rotated(3)
	away := l.followers()[0]
	away.stop()
	st, err := l.leader().RotateCertificates(ctx)
	must(t, err)
	if i := slices.IndexFunc(st.Hosts, func(h api.HostCredentials) bool { return h.Host == away.cfg.Name }); st.Rotating || st.Hosts[i].Current {
		t.Errorf("with a host down: %+v", st)
	}
	away.start()
	l.rotated(4)
	for _, h := range hosts {
		must(t, h.verifiedBy([]byte(st.CA.PEM), ""))
		if h.verifiedBy(old.CACert, "") == nil {
			t.Errorf("the old CA still vouches for %s", h.cfg.Name)
		}
	}
}

func TestInstalledCertificate(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	h, ctx, name := hosts[0], t.Context(), "vz.example.org"
	otherCA, otherKey, err := trust.NewCA("other")
	must(t, err)
	key, csr, err := trust.NewKeyAndCSR("web")
	must(t, err)
	cert, _, err := trust.Issue(otherCA, otherKey, csr, "web", []string{name, h.cfg.Advertise})
	must(t, err)
	own := h.node().store.State().Settings().CACert
	for _, bad := range [][2][]byte{{nil, nil}, {cert, otherKey}, {otherCA, otherKey}, {slices.Concat(cert, own), key}} {
		_, err = h.InstallCertificate(ctx, api.InstallCertificateRequest{Cert: string(bad[0]), Key: string(bad[1])})
		wantCode(t, err, api.CodeUsage)
	}
	st, err := h.InstallCertificate(ctx, api.InstallCertificateRequest{Cert: string(slices.Concat(cert, key)), Key: string(key)})
	must(t, err)
	if st.Installed.PEM != string(cert) {
		t.Errorf("the status shows %s", st.Installed.PEM)
	}
	eventually(t, "it is presented", func() error { return h.verifiedBy(otherCA, name) })
	must(t, h.verifiedBy(otherCA, ""))
	must(t, h.verifiedBy(own, h.cfg.Name))
	_, err = l.host("host2").Join(ctx, api.JoinRequest{Address: h.cfg.Advertise, Token: h.token(time.Hour)})
	must(t, err)
	must(t, h.UninstallCertificate(ctx))
	eventually(t, "the cluster's certificate is back", func() error { return h.verifiedBy(own, "") })
	wantCode(t, h.UninstallCertificate(ctx), api.CodeNotFound)
}
