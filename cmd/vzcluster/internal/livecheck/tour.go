package livecheck

import (
	"cmp"
	"context"
	"errors"
	"net/netip"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// tour migrates a container with a published port through the hosts of a run.
type tour struct {
	*run
	mover        *testContainer // nil: none runs
	portsChecked bool
}

// checkMigrations checks the published port, and the migrations within each CPU class.
func (r *run) checkMigrations(ctx context.Context) error {
	noPort := skip("", "a network of the kind %s without NAT has no published ports", r.containers.network.Kind)
	if len(r.ports) > 0 {
		noPort = skip("free capacity and an address, or choose a free port with --port",
			"no container with a published port started")
	}
	// A single migration could succeed behind a closed port, over a connection that is older than the firewall's rule.
	agents := r.tryPorts(ctx, r.started, func(host string) uint16 {
		address, _ := netip.ParseAddrPort(r.host(host).Address) // the agent refuses port 0, which skips the attempt
		return address.Port()
	})
	var sound []api.Host
	for _, host := range r.started {
		r.report.record(host, checkPort, noPort)
		if v := agents.judgePort(host); v.Result == failed {
			r.report.record(host, checkMigration, v)
			continue
		}
		if r.report.result(host, checkNetwork) == failed || r.report.result(host, checkMTU) == failed {
			r.report.record(host, checkMigration, skip("", "its network must work first"))
			continue
		}
		sound = append(sound, r.host(host))
	}

	t := &tour{run: r}
	for _, hosts := range byCPUClass(sound) {
		if err := t.visit(ctx, hosts); err != nil {
			return err
		}
	}
	for _, host := range r.started { // for the published port, if nothing has migrated
		if t.portsChecked || len(r.ports) == 0 {
			break
		}
		if err := t.place(ctx, host); endsRun(err) {
			return err
		}
	}
	return ctx.Err()
}

// visit migrates a container among hosts of one CPU class.
func (t *tour) visit(ctx context.Context, hosts []string) error {
	if len(hosts) == 1 {
		class := t.host(hosts[0]).CPUClass
		t.report.record(hosts[0], checkMigration, skip("", "no other checked host has its CPU class %s", class))
		return nil
	}
	var done attempts
	for ctx.Err() == nil {
		at := ""
		if t.mover != nil {
			at = t.mover.host
		}
		next, found := done.nextHop(hosts, at)
		if !found {
			break
		}
		h, err := t.hop(ctx, next.from, next.to)
		if err = cmp.Or(ctx.Err(), err); err != nil {
			return err
		}
		t.report.Hops = append(t.report.Hops, h)
		done = append(done, attempt{h.From, h.To, h.verdict})
		if h.Result == passed {
			t.progressf("%s -> %s: downtime %s", h.From, h.To, view.Millis(h.DowntimeMS))
		} else {
			t.progressf("%s -> %s: %s: %s", h.From, h.To, h.Result.String(), h.Detail)
		}
	}
	for _, host := range hosts {
		t.report.record(host, checkMigration, done.judgeMigration(host))
	}
	return nil
}

// place makes sure that the mover runs on a host, and replaces it if it does not. The first mover serves the check of
// the published port.
func (t *tour) place(ctx context.Context, host string) (err error) {
	if t.mover != nil && t.mover.host == host {
		return nil
	}
	t.discard(ctx)
	if t.mover, err = t.containers.start(ctx, host, t.ports); err != nil {
		return err
	}
	if !t.portsChecked {
		t.portsChecked = true
		t.checkPorts(ctx, t.mover)
	}
	return nil
}

// discard frees the mover's capacity and port.
func (t *tour) discard(ctx context.Context) {
	if t.mover == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, removeTimeout)
	defer cancel()
	_ = destroy(ctx, t.containers.cl, t.mover.name) // the clean-up tries again, and reports a failure
	t.mover = nil
}

// hop migrates the mover under a TCP client. It returns an error only if the run cannot continue.
func (t *tour) hop(ctx context.Context, from, to string) (hop, error) {
	h := hop{From: from, To: to}
	if err := t.place(ctx, from); endsRun(err) {
		return h, err
	} else if err != nil {
		h.verdict = startVerdict(t.host(from), err)
		return h, nil
	}

	if t.needsNewerKernel(ctx, to) {
		h.verdict = skip("", "the test container uses a feature that the kernel of %s lacks", to)
		return h, nil
	}

	client := t.residents[t.reach.clientHost(t.started, from, to)]
	var err error
	outcome := t.containers.withClient(ctx, client, t.mover, func() {
		moved, failure := t.containers.migrate(ctx, t.mover, to)
		h.DowntimeMS = moved.DowntimeMS
		err = failure
	})
	h.ClientPauseMS = outcome.PauseMS
	switch {
	case endsRun(err):
		return h, err
	case lacksCapacity(to, err):
		h.verdict = skip("", "%s", withoutHint(err))
		return h, nil
	case err != nil:
		h.verdict = t.migrationVerdict(to, err)
	case outcome.Error != "":
		h.verdict = fail("check that the switches and firewalls let an address move from one host to another",
			"the connection of the TCP client on %s failed: %s", client.host, outcome.Error)
	default:
		h.verdict = t.checkArrival(ctx, client)
	}
	if h.Result == failed { // the next hop must not inherit a damage
		t.discard(ctx)
	}
	return h, nil
}

// needsNewerKernel reports whether a host must refuse the mover, which is no fault.
func (t *tour) needsNewerKernel(ctx context.Context, to string) bool {
	lacks := t.host(to).KernelLacks
	if lacks == "" {
		return false
	}
	found, _ := t.containers.cl.Preflight(ctx, t.mover.name, api.MigrateRequest{To: to}) // the migration reports errors
	return found.KernelNeeds.Overlaps(lacks)
}

func (t *tour) migrationVerdict(to string, err error) verdict {
	if known := (*api.Error)(nil); errors.As(err, &known) && known.Hint != "" {
		return fail(known.Hint, "%s", known.Message)
	}
	return fail("run 'vzcluster doctor' on both hosts, and open TCP "+t.host(to).Address+" between them", "%v", err)
}

// checkArrival repeats with the migrated container those checks that its new host has passed.
func (t *tour) checkArrival(ctx context.Context, client *testContainer) verdict {
	host := t.mover.host
	var tasks []probe.Task
	if t.report.result(host, checkDNS) == passed {
		tasks = append(tasks, resolveTask(t.mover))
	}
	if t.sizes.passes(host, client.host) {
		tasks = append(tasks, probe.Task{Kind: probe.Packets, Address: client.addresses[0].String()})
	}
	for _, outcome := range t.containers.try(ctx, t.mover, tasks...) {
		if outcome.Error != "" {
			return fail("run 'vzcluster doctor' on "+host+", and compare its MTU with that of the other hosts",
				"after the migration: %s", outcome.Error)
		}
	}
	if from := t.published.firstClient(host); from != "" && t.mover.port != 0 {
		if v := t.tryPort(ctx, from, host, t.mover.port); v.Result != passed {
			v.Detail = "after the migration: " + v.Detail
			return v
		}
	}
	return pass("the connection of the TCP client on %s survived", client.host)
}
