package livecheck

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// run is one run of the command.
type run struct {
	progressf  func(format string, args ...any)
	hosts      []api.Host
	ports      []uint16 // to publish one of; empty: the network has no published ports
	project    string
	containers *containers
	report     *report

	started   []string                  // the hosts that have a resident
	residents map[string]*testContainer // the container that stays on each of them
	reach     attempts                  // whether each two residents reach each other
	sizes     attempts                  // whether they exchange full-sized packets
	published attempts                  // whether hosts reach the published port at other hosts
}

func (r *run) checkHosts(ctx context.Context) error {
	if err := r.startResidents(ctx); err != nil || len(r.started) == 0 {
		return err
	}
	r.progressf("checking DNS, connections and full-sized packets on %s", view.Count(len(r.started), "host"))
	r.checkNetwork(ctx)
	r.checkUnstarted(ctx)
	if err := r.checkMigrations(ctx); err != nil || r.report.Failed == 0 {
		return err
	}
	if now, err := r.containers.cl.Hosts(ctx); err == nil { // otherwise the verdicts stay as they are
		r.report.blameLost(now)
	}
	return nil
}

// startResidents starts a container on each host that should take one.
func (r *run) startResidents(ctx context.Context) error {
	r.progressf("starting a test container on each host")
	verdicts := make([]verdict, len(r.hosts))
	started := make([]*testContainer, len(r.hosts))
	errs := make([]error, len(r.hosts))
	var starting sync.WaitGroup
	var latest atomic.Pointer[testContainer]
	for i, h := range r.hosts {
		if verdicts[i] = admit(h); verdicts[i].Result != passed {
			continue
		}
		starting.Go(func() {
			waiting, stopWaiting := context.WithCancel(ctx)
			defer stopWaiting()
			starting.Go(func() {
				if wait.Sleep(waiting, usualStart) == nil {
					r.explainDelay(waiting, h, latest.Load())
				}
			})
			started[i], errs[i] = r.containers.start(ctx, h.Name, nil)
			if errs[i] == nil {
				latest.Store(started[i])
			}
		})
	}
	starting.Wait()

	for i, h := range r.hosts {
		if endsRun(errs[i]) {
			return errs[i]
		}
		if errs[i] != nil {
			verdicts[i] = startVerdict(h, errs[i])
		}
		r.report.record(h.Name, checkStart, verdicts[i])
		if started[i] != nil {
			r.started = append(r.started, h.Name)
			r.residents[h.Name] = started[i]
		}
	}
	return ctx.Err()
}

// usualStart is the time after which a start is slow.
const usualStart = 15 * time.Second

// explainDelay says at once if a host is slow because it loses large packets, which stalls TCP for minutes. The run
// still waits, because it could not remove a container from that host either. from sends the packets, and may be nil.
func (r *run) explainDelay(ctx context.Context, h api.Host, from *testContainer) {
	r.progressf("still waiting for %s", h.Name)
	if from == nil {
		return
	}
	t := trial{from: from.host, to: h.Name, Task: hostPacketsTask(h)}
	t.Outcome = r.containers.try(ctx, from, t.Task)[0]
	if v := hostSizeVerdict(t); v.Result == failed {
		r.progressf("%s", check{h.Name, checkMTU, v}.problem())
	}
}

func hostPacketsTask(h api.Host) probe.Task {
	address, _, _ := net.SplitHostPort(h.Address) // the task reports an invalid address
	return probe.Task{Kind: probe.Packets, Address: address}
}

// endsRun reports whether an error concerns the request or the cluster, so that it says nothing about a host.
func endsRun(err error) bool {
	code := api.CodeOf(err)
	return code.DeniesAccess() || slices.Contains([]api.Code{api.CodeUsage, api.CodeNoQuorum, api.CodeQuota}, code)
}

func startVerdict(h api.Host, err error) verdict {
	if lacksCapacity(h.Name, err) || api.CodeOf(err) == api.CodeConflict {
		return skip("", "it cannot take a test container: %s", withoutHint(err))
	}
	remedy := hostRemedy(h)
	if known := (startError{}); errors.As(err, &known) {
		remedy = known.remedy
	}
	return fail(remedy, "the test container did not start: %s", withoutHint(err))
}

// withoutHint returns the message of an error. The hint of a refused request names flags of other commands.
func withoutHint(err error) string {
	var known *api.Error
	if !errors.As(err, &known) {
		return err.Error()
	}
	if known.Code != api.CodeConflict {
		return known.Message
	}
	message, _, _ := strings.Cut(known.Message, "; ") // the replicated state appends its hint
	return message
}

func hostRemedy(h api.Host) string {
	return fmt.Sprintf("run 'vzcluster doctor' and 'journalctl -u vzcluster' on %s, "+
		"open TCP %s for the other hosts, and give all hosts the same MTU", h.Name, h.Address)
}

func (r *run) host(name string) api.Host {
	return r.hosts[slices.IndexFunc(r.hosts, func(h api.Host) bool { return h.Name == name })]
}

// trial is a task of the resident of one host that concerns another host.
type trial struct {
	from, to string
	probe.Task
	probe.Outcome
}

// tryAll runs the trials, all at once, and fills in their outcomes.
func (r *run) tryAll(ctx context.Context, trials []trial) {
	var trying sync.WaitGroup
	for host, resident := range r.residents {
		var own []*trial
		var tasks []probe.Task
		for i := range trials {
			if trials[i].from == host {
				own = append(own, &trials[i])
				tasks = append(tasks, trials[i].Task)
			}
		}
		trying.Go(func() {
			for i, outcome := range r.containers.try(ctx, resident, tasks...) {
				own[i].Outcome = outcome
			}
		})
	}
	trying.Wait()
}

func resolveTask(t *testContainer) probe.Task {
	return probe.Task{Kind: probe.Resolve, Name: t.name, Address: t.addresses[0].String()}
}

// checkNetwork lets each resident ask its name server, and try every address of the other residents.
func (r *run) checkNetwork(ctx context.Context) {
	var trials []trial
	for _, from := range r.started {
		trials = append(trials, trial{from: from, to: from, Task: resolveTask(r.residents[from])})
		for _, to := range r.started {
			if to == from {
				continue
			}
			for _, address := range r.residents[to].addresses {
				trials = append(trials,
					trial{from: from, to: to, Task: probe.Task{Kind: probe.Connect, Address: echoAt(address)}},
					trial{from: from, to: to, Task: probe.Task{Kind: probe.Packets, Address: address.String()}})
			}
		}
	}
	r.tryAll(ctx, trials)

	for _, t := range trials {
		switch t.Kind {
		case probe.Resolve:
			r.report.record(t.from, checkDNS, dnsVerdict(t))
		case probe.Connect:
			r.reach = append(r.reach, attempt{t.from, t.to, reachVerdict(t, r.containers.network)})
		case probe.Packets:
			r.sizes = append(r.sizes, attempt{t.from, t.to, sizeVerdict(t)})
		}
	}
	r.reach = r.reach.mutual()
	r.sizes = r.sizes.mutual()
	alone := skip("", "no other host has a test container")
	for _, host := range r.started {
		r.report.record(host, checkNetwork, r.reach.judgeMutual(host, alone))
		r.report.record(host, checkMTU, r.sizes.judgeMutual(host, alone))
	}
}

// checkUnstarted pings the hosts that failed before they had a container. A path that loses large packets also stalls
// raft and the transfer of the template.
func (r *run) checkUnstarted(ctx context.Context) {
	var trials []trial
	for _, h := range r.hosts {
		if r.report.result(h.Name, checkStart) != failed {
			continue
		}
		trials = append(trials, trial{from: r.started[0], to: h.Name, Task: hostPacketsTask(h)})
	}
	r.tryAll(ctx, trials)
	for _, t := range trials {
		if v := hostSizeVerdict(t); v.Result == failed {
			r.report.record(t.to, checkMTU, v)
		}
	}
}

// checkPorts connects to the published port of a container at each host. The clients are other hosts, if there are
// any, so that the connections pass the interface and the firewall as those of a real client do.
func (r *run) checkPorts(ctx context.Context, server *testContainer) {
	if server.port == 0 {
		return
	}
	r.progressf("checking the published port %d", server.port)
	var hosts []string
	for _, host := range r.started {
		switch {
		case host != server.host && !r.reach.passes(host, server.host):
			r.report.record(host, checkPort, skip("", "it does not reach the container on %s", server.host))
		case !sharesIPVersion(r.host(host), server.addresses):
			r.report.record(host, checkPort, skip("", "of IPv4 and IPv6, its address and the network share none"))
		default:
			hosts = append(hosts, host)
		}
	}

	r.published = r.tryPorts(ctx, hosts, func(string) uint16 { return server.port })
	for _, host := range hosts {
		r.report.record(host, checkPort, r.published.judgePort(host))
	}
}

// tryPorts lets other hosts connect to a port of each target.
func (r *run) tryPorts(ctx context.Context, targets []string, portOf func(host string) uint16) attempts {
	all := portAttempts(r.started, targets)
	var trying errgroup.Group
	trying.SetLimit(16)
	for i, a := range all {
		trying.Go(func() error {
			all[i].verdict = r.tryPort(ctx, a.from, a.to, portOf(a.to))
			return nil
		})
	}
	_ = trying.Wait() // the verdicts hold the errors
	return all
}

// tryPort repeats the connection for a while, because the hosts do not apply a new port at the same moment.
func (r *run) tryPort(ctx context.Context, from, to string, port uint16) verdict {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	deadline := time.Now().Add(probe.Patience)
	for {
		reach, err := r.containers.cl.Reach(ctx, from, to, port)
		v := portVerdict(from, r.host(to), reach, err)
		if v.Result == passed || time.Now().After(deadline) || wait.Sleep(ctx, 4*pollInterval) != nil {
			return v
		}
	}
}
