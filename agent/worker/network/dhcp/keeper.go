// Package dhcp obtains and renews the DHCP leases of containers, and records them in the replicated state. A leased
// address then reaches the container, the source filter and DNS like any other address. The container's host does the
// work. The other hosts renew a lease if that host has not done so in time.
//
// The one rule for callers: run one LeaseManager on every host that runs containers.
package dhcp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Store is the replicated state.
type Store interface {
	State() *state.State
	Changed() <-chan struct{}
	Commit(ctx context.Context, c state.Command) (any, error)
}

// LeaseManager keeps the DHCP leases for one host.
type LeaseManager struct {
	Host   string
	Store  Store
	Client runtime.DHCP
	Log    *slog.Logger
	// Date returns the time on which the hosts agree. The times of leases are compared with it, and never with
	// time.Now, which only times the retries.
	Date func() time.Time
}

const (
	// A server may probe an address for some seconds before it offers it. Both times together are less than
	// cluster.DHCPWait.
	obtainTimeout         = 12 * time.Second
	renewTimeout          = 4 * time.Second
	commitTimeout         = 10 * time.Second
	firstRetry, lastRetry = 2 * time.Second, time.Minute
	minRenew              = 2 * time.Second // keeps a server from filling the log
	maxRequests           = 64              // at the same time
)

// job is one interface as of one state.
type job struct {
	container *cluster.Container
	lease     cluster.DHCPLease
	client    runtime.DHCPClient
}

// progress is what Run remembers about one interface.
type progress struct {
	job
	running bool
	retry   time.Time // no request begins earlier, unless the job changes
	backoff wait.Backoff
}

// follow takes a newer job. A change that calls for another request ends the back-off.
func (p *progress) follow(j job, date time.Time) {
	newRun := p.container == nil || j.container.Host != p.container.Host || j.container.Epoch != p.container.Epoch
	newLease := !j.lease.Expires.Equal(p.lease.Expires)
	leaseReset := j.lease.Epoch == 0 && p.lease.Epoch != 0
	if newRun || newLease || leaseReset {
		p.retry = time.Time{}
		p.backoff = wait.Backoff{First: firstRetry, Max: lastRetry}
	}
	// Two hosts that disagree on the date would otherwise renew the lease in turns, without a pause.
	if newLease && !newRun && j.lease.IsMisdated(date) {
		p.retry = time.Now().Add(lastRetry)
	}
	p.job = j
}

// finish schedules the next request, in case the last one has changed nothing.
func (p *progress) finish(date time.Time) {
	delay := p.backoff.Next()
	if left := p.lease.Expires.Sub(date); left > 0 { // the last request ends when the lease does
		delay = min(delay, max(left-renewTimeout, 100*time.Millisecond))
	}
	p.running = false
	p.retry = time.Now().Add(delay)
}

// Run keeps the leases until ctx is done.
func (k *LeaseManager) Run(ctx context.Context) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	all := map[string]*progress{}
	done := make(chan *progress, maxRequests)
	running := 0
	for {
		changed := k.Store.Changed()
		s := k.Store.State()
		now := time.Now()
		date := k.Date()
		jobs := jobsOf(s)
		next := now.Add(lastRetry) // the wall clock may jump
		for mac, p := range all {
			if _, wanted := jobs[mac]; !wanted && !p.running {
				delete(all, mac)
				requests.Go(func() { k.release(p.job) })
			}
		}
		turn := turnOf(s, k.Host)
		for mac, j := range jobs {
			if all[mac] == nil {
				all[mac] = &progress{}
			}
			p := all[mac]
			if p.running {
				continue
			}
			p.follow(j, date)
			dueDate, ever := due(j, k.Host, turn)
			at := now.Add(dueDate.Sub(date))
			if j.lease.IsMisdated(date) { // nobody knows when it ends
				at = now
			}
			if at.Before(p.retry) {
				at = p.retry
			}
			if ever && !at.After(now) && running < maxRequests {
				p.running = true
				running = running + 1
				requests.Go(func() {
					k.ask(ctx, j)
					done <- p
				})
			} else if ever && at.After(now) && at.Before(next) {
				next = at
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case p := <-done:
			p.finish(k.Date())
			running--
		case <-changed:
		case <-time.After(time.Until(next)):
		}
	}
}

// jobsOf returns the interfaces that use DHCP, by MAC address.
func jobsOf(s *state.State) map[string]job {
	jobs := map[string]job{}
	for c := range s.With(state.UsesDHCP) {
		for _, l := range c.DHCPLeases {
			client := runtime.DHCPClient{Segment: spec.Segment(s.Network(l.Network)), MAC: l.MAC}
			// A server may publish the name in the LAN's DNS, where other projects must not claim names.
			if c.Project == "" {
				client.Hostname, _, _ = strings.Cut(c.Hostname, ".")
			}
			jobs[l.MAC] = job{c, l, client}
		}
	}
	return jobs
}

// turnOf returns the position of a host among those that run containers, from 0 to below 1.
func turnOf(s *state.State, host string) float64 {
	hosts := s.Workers()
	i := slices.IndexFunc(hosts, func(h *cluster.Host) bool { return h.Name == host })
	return float64(max(i, 0)) / float64(max(len(hosts), 1))
}

// due returns when a host must act on a lease. It reports false if the host has nothing to do.
func due(j job, host string, turn float64) (time.Time, bool) {
	c := j.container
	l := j.lease
	switch {
	case c.Host != host: // in the second quarter of the time that remains after the renewal is due
		quarter := l.Expires.Sub(l.Renew) / 4
		return l.Renew.Add(time.Duration(float64(quarter) * (1 + turn))), l.Address != "" && !abandoned(c)
	case abandoned(c):
		return l.Expires, l.Address != ""
	case l.Address == "", l.Error != "",
		l.Epoch < c.Epoch && c.Desired == cluster.WantRunning: // a start finds a new reservation
		return time.Time{}, true
	}
	return l.Renew, true
}

// abandoned reports whether a container was destroyed. Its leases are left to expire.
func abandoned(c *cluster.Container) bool { return c.InTrash() || c.Desired == cluster.WantDestroyed }

// ask makes one request, and records the result.
func (k *LeaseManager) ask(ctx context.Context, j job) {
	if abandoned(j.container) {
		k.report(ctx, j, j.lease.Cleared())
		return
	}
	began := k.Date()
	held := granted(j.lease).Address.Addr()
	timeout := obtainTimeout
	if held.IsValid() {
		timeout = renewTimeout
		if !j.lease.Expired(began) {
			timeout = min(timeout, j.lease.Expires.Sub(began))
		}
	}
	request, cancel := context.WithTimeout(ctx, timeout)
	got, err := k.Client.Request(request, j.client, held)
	cancel()
	if err == nil {
		renewed := withGrant(j, got, began)
		if k.Store.State().Level() >= state.GrantedLevel {
			renewed.Granted = began.UTC()
		}
		refusal := k.report(ctx, j, renewed)
		if !errors.Is(refusal, cluster.ErrConflict) && !errors.Is(refusal, cluster.ErrInvalid) {
			return
		}
		k.Log.Warn("declined a DHCP lease", "container", j.container.ID, "server", got.Server, "reason", refusal,
			"error", k.Client.Decline(j.client, got))
		// The refusal may name a host, which a project's user must not see.
		err = fmt.Errorf("the DHCP server %s has offered %s, which is invalid or which the cluster uses; "+
			"remove it from the server's range", got.Server, got.Address)
	}
	// Another host may be refused only because its bridge leads to another LAN.
	if now := withFailure(j, err, k.Date()); ctx.Err() == nil && j.container.Host == k.Host && now != j.lease {
		k.report(ctx, j, now)
	}
}

// withGrant returns the record for the answer to a request that was sent at a time.
func withGrant(j job, got runtime.DHCPLease, sent time.Time) cluster.DHCPLease {
	l := j.lease.Cleared()
	l.Address = got.Address.String()
	l.Epoch = j.container.Epoch
	l.Renew = sent.Add(max(got.Renew, minRenew)).UTC()
	l.Expires = sent.Add(max(got.Duration, 2*minRenew)).UTC()
	if got.Gateway.IsValid() {
		l.Gateway = got.Gateway.String()
	}
	if got.Server.IsValid() {
		l.Server = got.Server.String()
	}
	return l
}

// withFailure returns the record after a failed request. The interface keeps its address until the lease has expired or
// was refused. The record then has no epoch, so a start waits for the request that follows.
func withFailure(j job, err error, now time.Time) cluster.DHCPLease {
	l := j.lease
	switch {
	case l.Address != "" && errors.Is(err, runtime.ErrDHCPRefused):
		l = l.Cleared()
		l.Error = "the DHCP server has withdrawn " + j.lease.Address
	case l.Expired(now):
		l = l.Cleared()
		l.Error = fmt.Sprintf("the lease of %s has expired: %v", j.lease.Address, err)
	default:
		l.Epoch = j.container.Epoch
		l.Error = cluster.Shorten(err.Error())
	}
	return l
}

// granted converts a record back. The address is invalid if there is no lease.
func granted(l cluster.DHCPLease) (got runtime.DHCPLease) {
	got.Address, _ = netip.ParsePrefix(l.Address)
	got.Server, _ = netip.ParseAddr(l.Server)
	return got
}

// report commits a record. If that fails for lack of a leader, the next request renews the lease at the server again.
func (k *LeaseManager) report(ctx context.Context, j job, l cluster.DHCPLease) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	_, err := k.Store.Commit(ctx, state.ReportDHCP{ID: j.container.ID, Host: k.Host, Was: j.lease.Expires, Lease: l})
	if err != nil {
		k.Log.Debug("failed to record a DHCP lease", "container", j.container.ID, "error", err)
	}
	return err
}

// release returns the lease of an interface of this host that no longer uses DHCP.
func (k *LeaseManager) release(j job) {
	if j.container.Host != k.Host || j.lease.Address == "" {
		return
	}
	if err := k.Client.Release(j.client, granted(j.lease)); err != nil { // it expires by itself
		k.Log.Debug("failed to release a DHCP lease", "container", j.container.ID, "error", err)
	}
}
