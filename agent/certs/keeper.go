// Package certs keeps the credentials of a running cluster current. On every host, it renews the certificate and
// applies the pinned keys, the CA and the gossip keys of the replicated state. On the leader, it rotates the CA and the
// gossip key.
//
// The one rule for callers: nothing may wait for a certificate, because hosts trust each other by their keys alone.
package certs

import (
	"bytes"
	"context"
	"crypto/tls"
	"log/slog"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/cluster/trust"
)

// Updater makes this host's credentials follow the replica and the clock. It needs no leader.
type Updater struct {
	Dir       string   // of the identity file
	Addresses []string // that the certificate must name
	Store     *store.Store
	Peers     *peer.Client
	Timing    config.Timing
	Log       *slog.Logger
	// GossipKeys returns the keys that gossip uses in this cluster epoch.
	GossipKeys func(*trust.Identity) (send, other []byte)

	seen      *cluster.Settings
	installed []byte

	mu     sync.Mutex
	report cluster.HostCertificate // of the credentials in use; zero while the replica is behind
}

// Run keeps the credentials current until ctx is done. Saving and reporting never delay the removal of a host.
func (k *Updater) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	save := make(chan struct{}, 1)
	report := make(chan struct{}, 1)
	workers.Go(func() { k.keepSaving(ctx, save) })
	workers.Go(func() { k.keepReporting(ctx, report) })
	tick := time.NewTicker(k.Timing.DeadHost) // the clock may jump, so a timer for the renewal would not do
	defer tick.Stop()
	for due := true; ; {
		changed := k.Store.Changed()
		if s := k.Store.State(); due || s.Settings() != k.seen {
			k.update(s)
			signal(save)
			signal(report)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
			due = false
		case <-tick.C:
			due = true
		}
	}
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// update applies a state, unless it is older than the identity.
func (k *Updater) update(s *state.State) {
	k.seen = s.Settings()
	creds := k.Peers.Credentials
	t := s.Trust()
	old := creds.Identity()
	if k.seen == nil || t.Version < old.Roster.Version {
		return
	}
	id, err := old.Updated(s, k.Addresses, time.Now())
	if err == nil {
		err = creds.Replace(id)
	}
	k.Peers.Links.CloseRemoved()
	if err == nil {
		err = k.Peers.Gossip.SetKeys(k.GossipKeys(id))
	}
	if err != nil {
		k.Log.Error("failed to update this host's credentials", "error", err)
		return
	}
	k.install(t)
	ca, _ := trust.CAHash(id.CACertPEM) // Replace has parsed it
	_, expires := creds.Validity()
	if !bytes.Equal(id.CertPEM, old.CertPEM) {
		k.Log.Info("renewed this host's certificate", "ca", ca, "expires", expires)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.report = cluster.HostCertificate{CA: ca, Expires: expires.UTC(), Rotations: t.Rotations, Phase: t.Phase}
}

// install applies the certificate for users and browsers.
func (k *Updater) install(t cluster.Trust) {
	if bytes.Equal(k.installed, t.InstalledCert) {
		return
	}
	k.installed = t.InstalledCert
	var cert *tls.Certificate
	if pair, err := tls.X509KeyPair(t.InstalledCert, t.InstalledKey); err == nil {
		cert = &pair
	} else if len(t.InstalledCert) > 0 {
		k.Log.Error("failed to load the installed certificate", "error", err)
	}
	k.Peers.Credentials.Install(cert)
}

// keepSaving writes each new identity. After a failure, it tries again at the next signal.
func (k *Updater) keepSaving(ctx context.Context, wake <-chan struct{}) {
	saved := k.Peers.Credentials.Identity()
	failed := false
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-wake:
		}
		id := k.Peers.Credentials.Identity()
		if id == saved {
			continue
		}
		err := trust.SaveIdentity(k.Dir, id)
		if err == nil {
			saved = id
		} else if !failed {
			k.Log.Warn("failed to save this host's identity", "error", err)
		}
		failed = err != nil
	}
}

// keepReporting commits the credentials in use if the host's record has others.
func (k *Updater) keepReporting(ctx context.Context, wake <-chan struct{}) {
	if !k.Store.WaitReplayed(ctx) {
		return
	}
	name := k.Peers.Credentials.Name
	for {
		select {
		case <-ctx.Done():
			return
		case <-wake:
		}
		k.mu.Lock()
		report := k.report
		k.mu.Unlock()
		if h := k.Store.State().Host(name); h == nil || report.CA == "" || h.Certificate == report {
			continue
		}
		if _, err := k.Store.Commit(ctx,
			state.ReportCertificate{Host: name, Certificate: report}); err != nil && ctx.Err() == nil {
			k.Log.Warn("failed to report this host's certificate", "error", err)
		}
	}
}
