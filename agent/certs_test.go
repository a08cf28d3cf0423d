package agent_test

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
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

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// rotated waits until a number of rotations have finished, and all running hosts use the result and see each other.
func rotated(l *agenttest.Cluster, count uint64) *cluster.Settings {
	l.T.Helper()
	var s *state.State
	agenttest.Eventually(l.T, "the rotation has finished", func() error {
		s = l.Leader().Node().Store.State()
		if t := s.Trust(); t.Rotating() || t.Rotations < count {
			return fmt.Errorf("rotation %d is in phase %q, and another is due: %v", t.Rotations, t.Phase, t.Due)
		}
		for _, h := range l.Hosts {
			if h.Agent == nil || h.Node() == nil {
				continue
			}
			if record := s.Host(h.Config.Name); !record.Certificate.Reached(s.Trust()) ||
				!l.Leader().Node().Peers.Healthy(h.Config.Name) {
				return fmt.Errorf("%s is %s and reports %+v", h.Config.Name,
					l.Leader().Node().Peers.Condition(h.Config.Name), record.Certificate)
			}
		}
		return nil
	})
	return s.Settings()
}

// verifiedBy connects like curl with a CA file. It fails if the server asks for a client certificate.
func verifiedBy(h *agenttest.Host, ca []byte, serverName string) error {
	roots, asked := x509.NewCertPool(), false
	roots.AppendCertsFromPEM(ca)
	conn, err := tls.Dial("tcp", h.Config.Advertise, &tls.Config{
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
	_, hosts := agenttest.NewCluster(t, 2)
	victim, set := hosts[1], hosts[0].Node().Store.State().Settings()
	genuine := hosts[0].Node().Peers.Credentials.Identity()
	hosts[0].Stop()
	victim.Stop()
	agenttest.Must(t, os.RemoveAll(victim.DataPath("raft")))
	victim.Start()
	for _, name := range []string{"host1", "new"} {
		key, csr, err := trust.NewKeyAndCSR(name)
		agenttest.Must(t, err)
		id := *genuine // all but the key is public
		id.Name, id.KeyPEM = name, key
		id.CertPEM, _, err = trust.Issue(set.CACert, set.CAKey, csr, name, nil)
		agenttest.Must(t, err)
		forged, err := trust.NewCredentials(&id)
		agenttest.Must(t, err)
		ln, err := net.Listen("tcp", agenttest.UniqueAddress())
		agenttest.Must(t, err)
		defer ln.Close()
		for _, proto := range []string{peer.ProtoHTTP, peer.ProtoRaft, peer.ProtoMigrate, peer.ProtoEpoch} {
			conf := forged.ClientTLS("", proto)
			conf.VerifyConnection = nil
			conn, err := tls.Dial("tcp", victim.Config.Listen, conf)
			agenttest.Must(t, err) // in TLS 1.3, the client finishes first
			agenttest.Must(t, conn.SetDeadline(time.Now().Add(agenttest.WaitTimeout)))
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
			if _, err := victim.Node().Peers.Dial(t.Context(), "", ln.Addr().String(),
				proto); !bytes.Contains(fmt.Append(nil, err), []byte("not pinned")) {
				t.Errorf("%s as a server of %s: %v", name, proto, err)
			}
		}
	}
}

func TestRemovedHostIsCutOff(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	leader, gone := l.Leader(), l.Followers()[0]
	old, stolen, token := leader.Node().Store.State().Settings(), gone.Node().Peers.Credentials,
		leader.JoinToken(time.Hour)
	open, err := tls.Dial("tcp", leader.Config.Listen, stolen.ClientTLS("", peer.ProtoRaft))
	agenttest.Must(t, err)
	defer open.Close()

	// The host keeps running, as it would in the hands of an attacker.
	_, err = leader.Node().Store.Commit(t.Context(), state.RemoveHost{Name: gone.Config.Name, Force: true})
	agenttest.Must(t, err)
	agenttest.Must(t, open.SetDeadline(time.Now().Add(agenttest.WaitTimeout)))
	if _, err := io.ReadAll(open); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("its raft connection stays open")
	}
	replica := gone.Node().Store
	gone.WaitUntilLeft()
	now := rotated(l, 1)
	if bytes.Equal(now.CAKey, old.CAKey) || bytes.Equal(now.GossipKey, old.GossipKey) ||
		now.Trust.OtherGossipKey != nil {
		t.Error("the removed host's secrets are still in use")
	}
	if got := replica.State().Trust().Rotations; got != 0 {
		t.Errorf("the removed host has seen %d rotations", got)
	}
	if code, said := remote(t, leader, stolen.ClientTLS("", peer.ProtoHTTP), "GET", "/v1/containers",
		""); code != http.StatusUnauthorized && code != http.StatusForbidden {
		t.Errorf("with its key: %d %s", code, said)
	}
	agenttest.Must(t, verifiedBy(leader, now.CACert, ""))
	if _, err := gone.Join(t.Context(),
		api.JoinRequest{Address: leader.Config.Advertise, Token: token}); !bytes.Contains(fmt.Append(nil, err),
		[]byte("rotated")) {
		t.Errorf("a join token from before the rotation: %v", err)
	}
}

// While a host is off, all hosts that it knows are replaced, and the secrets are rotated twice.
func TestHostReturnsToNewHosts(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	first, away := hosts[0], hosts[1]
	away.Stop()
	var added []*agenttest.Host
	for _, name := range []string{"host3", "host4", "host5"} {
		h := l.AddHost(name)
		_, err := h.Join(t.Context(),
			api.JoinRequest{Address: first.Config.Advertise, Token: first.JoinToken(time.Hour)})
		agenttest.Must(t, err)
		added = append(added, h)
	}
	_, err := first.Node().Store.Commit(t.Context(), state.RequestRotation{})
	agenttest.Must(t, err)
	rotated(l, 1)
	first.WaitForThreeVoters()
	first.Stop()
	l.RemoveDeadHost(added[0], first)
	now := rotated(l, 2)

	away.Start()
	rotated(l, 2)
	agenttest.Must(t, verifiedBy(away, now.CACert, ""))
	_, err = away.Hosts(t.Context())
	agenttest.Must(t, err)
}

// The whole cluster was off for longer than its certificates live, or had a wrong clock. One host also has a new
// address.
func TestCertificatesRenewWithoutALeader(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	rotated(l, 0)
	state := hosts[0].Node().Store.State()
	for _, h := range hosts {
		h.Stop()
	}
	for i, years := range []int{1, -1} {
		dir := hosts[i].DataPath("identity")
		id, err := trust.LoadIdentity(dir)
		agenttest.Must(t, err)
		id.CACertPEM = append(id.CACertPEM, '\n') // a CA that differs forces a new certificate
		id, err = id.Updated(state, []string{hosts[i].Config.Advertise}, time.Now().AddDate(years, 0, 0))
		agenttest.Must(t, err)
		agenttest.Must(t, trust.SaveIdentity(dir, id))
	}
	ca, moved := state.Settings().CACert, hosts[1]
	moved.Start() // it does not vote
	agenttest.Eventually(t, "a valid certificate", func() error { return verifiedBy(moved, ca, "") })
	moved.Stop()
	moved.Config.Listen = agenttest.UniqueAddress()
	moved.Config.Advertise = moved.Config.Listen
	for _, h := range hosts {
		h.Start()
	}
	for _, h := range hosts {
		agenttest.Eventually(t, "a certificate for the address", func() error { return verifiedBy(h, ca, "") })
		agenttest.Must(t, verifiedBy(h, ca, h.Config.Name))
	}
	rotated(l, 0)
}

// Containers are created through a follower while the secrets are rotated. A host that is down delays nothing.
func TestRotationUnderLoad(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, RealTiming: true}
	l.Grow(3)
	hosts, ctx := l.Hosts, t.Context()
	hosts[0].WaitForThreeVoters()
	old := rotated(l, 0)
	var load sync.WaitGroup
	load.Go(func() {
		for range 20 {
			if _, err := hosts[1].Create(ctx,
				api.CreateRequest{
					Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 16 << 20}}, Start: true,
				}); err != nil {
				t.Errorf("create: %v", err)
			}
		}
	})
	defer load.Wait()
	for range 3 {
		_, err := hosts[2].RotateCertificates(ctx)
		agenttest.Must(t, err)
	}
	load.Wait()
	rotated(l, 3)
	away := l.Followers()[0]
	away.Stop()
	st, err := l.Leader().RotateCertificates(ctx)
	agenttest.Must(t, err)
	if i := slices.IndexFunc(st.Hosts,
		func(h api.HostCredentials) bool { return h.Host == away.Config.Name }); st.Rotating || st.Hosts[i].Current {
		t.Errorf("with a host down: %+v", st)
	}
	away.Start()
	rotated(l, 4)
	for _, h := range hosts {
		agenttest.Must(t, verifiedBy(h, []byte(st.CA.PEM), ""))
		if verifiedBy(h, old.CACert, "") == nil {
			t.Errorf("the old CA still vouches for %s", h.Config.Name)
		}
	}
}

func TestInstalledCertificate(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	h, ctx, name := hosts[0], t.Context(), "vz.example.org"
	otherCA, otherKey, err := trust.NewCA("other")
	agenttest.Must(t, err)
	key, csr, err := trust.NewKeyAndCSR("web")
	agenttest.Must(t, err)
	cert, _, err := trust.Issue(otherCA, otherKey, csr, "web", []string{name, h.Config.Advertise})
	agenttest.Must(t, err)
	own := h.Node().Store.State().Settings().CACert
	for _, bad := range [][2][]byte{
		{nil, nil}, {cert, otherKey}, {otherCA, otherKey}, {slices.Concat(cert, own), key},
	} {
		_, err = h.InstallCertificate(ctx, api.InstallCertificateRequest{Cert: string(bad[0]), Key: string(bad[1])})
		agenttest.WantError(t, err, api.CodeUsage)
	}
	st, err := h.InstallCertificate(ctx,
		api.InstallCertificateRequest{Cert: string(slices.Concat(cert, key)), Key: string(key)})
	agenttest.Must(t, err)
	if st.Installed.PEM != string(cert) {
		t.Errorf("the status shows %s", st.Installed.PEM)
	}
	agenttest.Eventually(t, "it is presented", func() error { return verifiedBy(h, otherCA, name) })
	agenttest.Must(t, verifiedBy(h, otherCA, ""))
	agenttest.Must(t, verifiedBy(h, own, h.Config.Name))
	_, err = l.AddHost("host2").Join(ctx, api.JoinRequest{Address: h.Config.Advertise, Token: h.JoinToken(time.Hour)})
	agenttest.Must(t, err)
	agenttest.Must(t, h.UninstallCertificate(ctx))
	agenttest.Eventually(t, "the cluster's certificate is back", func() error { return verifiedBy(h, own, "") })
	agenttest.WantError(t, h.UninstallCertificate(ctx), api.CodeNotFound)
}

func TestStatusWarnsOfACertificateThatExpires(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	agenttest.Must(t, err)
	rawKey, err := x509.MarshalPKCS8PrivateKey(key)
	agenttest.Must(t, err)
	encode := func(kind string, raw []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: raw}))
	}

	for days, warnings := range map[int]int{10: 1, 60: 0} {
		c := &x509.Certificate{DNSNames: []string{"vz.example.org"}, NotAfter: time.Now().AddDate(0, 0, days)}
		raw, err := x509.CreateCertificate(rand.Reader, c, c, key.Public(), key)
		agenttest.Must(t, err)
		_, err = hosts[0].InstallCertificate(t.Context(),
			api.InstallCertificateRequest{Cert: encode("CERTIFICATE", raw), Key: encode("PRIVATE KEY", rawKey)})
		agenttest.Must(t, err)
		if st, err := hosts[0].Status(t.Context()); err != nil || len(st.Warnings) != warnings {
			t.Errorf("with %d days left: %v, %v", days, st.Warnings, err)
		}
	}
}
