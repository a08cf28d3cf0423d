package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// How long a container may take to end when it is asked to, before it is killed.
const (
	stopTimeout    = 30 * time.Second
	destroyTimeout = 10 * time.Second
	confirmTimeout = 10 * time.Second // of a read from the leader
)

// step brings one container one transition further. More means that another step is due at once.
func (r *reconciler) step(ctx context.Context, id int) (more bool, err error) {
	if r.quiet.Load() { // the host goes down
		return false, nil
	}
	s := r.m.store.State()
	c := s.Container(id)
	mine := c != nil && c.Host == r.m.name
	if mine && s.ActiveMigration(id) == nil { // a migration must not wait for this write
		if err := r.m.data.Refresh(s, c); err != nil { // on a full disk the container can still be stopped
			r.m.log.Warn("failed to update an ownership record", "container", id, "error", err)
		}
	}
	l, err := r.look(s, id)
	if err != nil {
		return false, err
	}
	if mine && l.Unsure && !l.Running { // the replica may be behind; findBooted has it looked at again
		return false, nil
	}
	if mine && l.Running {
		r.watch(id)
	}
	a := decide(r.m.name, c, l)
	if a.Do != doNothing {
		r.m.log.Debug("container", "id", id, "do", a.Do, "state", a.State)
	}
	if mine && l.Fresh && a.Do != doStart && a.Do != doWake && a.Do != doHalt {
		r.settleBoot(id)
	}
	if a.Do != doNothing && a.Do != doReport && a.Do != doAdopt && a.Do != doUpdate && a.Do != doConnect && a.Do != doResolve {
		if err := r.reclaim(ctx, id); err != nil {
			return false, err
		}
	}
	switch a.Do {
	case doAdopt:
		if err := r.note(id, acted{Generation: c.Generation, Epoch: c.Epoch}); err != nil {
			return false, err
		}
		when := cluster.ScriptPostmigrate // it came here while it ran
		if c.State != cluster.Running && c.State != cluster.Migrating {
			when = cluster.ScriptStart // an agent has started it and died
		}
		r.m.tryScript(ctx, c, when, "")
		return true, nil
	case doStart:
		return r.start(ctx, c, l, a.Detail)
	case doStop:
		return true, r.stop(ctx, c)
	case doBury:
		return true, r.bury(ctx, c)
	case doUpdate:
		return true, r.update(c, l.Acted)
	case doConnect:
		return true, r.connect(s, c, l.Acted)
	case doResolve:
		return true, r.resolve(ctx, c, l.Acted)
	case doReport:
		_, err := r.report(ctx, c, a.State, a.Detail)
		return false, err
	case doWake, doHalt:
		if a.Do == doWake {
			return true, r.wake(ctx, c)
		}
		return true, r.halt(ctx, c, a.State, a.Detail)
	case doSuspend:
		return true, r.suspend(ctx, c)
	case doTidy:
		return true, r.m.deps.Engine.Kill(ctx, id)
	case doForget:
		return true, r.m.deps.Engine.DropMemory(ctx, id)
	case doTask:
		return true, r.task(ctx, c)
	case doDestroy:
		return false, r.destroy(ctx, c)
	case doDrop:
		if err := r.m.data.Settle(ctx, id); err != nil || !mine {
			return false, err
		}
		unclaimed, err := r.m.data.Unclaimed(s, id) // if it still is, the replica is behind and will change
		return !unclaimed, err
	}
	return false, nil
}

// look asks the kernel too.
func (r *reconciler) look(s *cluster.State, id int) (local, error) {
	status, err := r.m.deps.Engine.Status(id)
	if err != nil {
		return local{}, fmt.Errorf("it is not known whether container %d runs: %w", id, err)
	}
	memory, err := r.m.deps.Engine.Suspension(id)
	if err != nil {
		return local{}, err
	}
	l, err := r.recall(s, id)
	l.Running, l.Left, l.Memory = status.Running, status.Left && !l.Lent, memory
	c := s.Container(id)
	if err != nil || c == nil || c.Host != r.m.name || l.Moving {
		return l, err
	}
	if err := r.m.data.Check(c, ownership.Everything); err != nil {
		l.Missing = err.Error()
	}
	l.Unclaimed, err = r.m.data.Unclaimed(s, id)
	return l, err
}

// recall returns what is known of a container here without asking the kernel.
func (r *reconciler) recall(s *cluster.State, id int) (local, error) {
	network := ""
	if c := s.Container(id); c != nil && c.Host == r.m.name {
		var err error
		if network, err = wantedNetwork(s, c); err != nil {
			return local{}, err
		}
	}
	op := s.ActiveMigration(id)
	busy := r.m.migrator != nil && r.m.migrator.Busy(id)
	r.mu.Lock()
	defer r.mu.Unlock()
	return local{
		Trace: r.traces[id], Acted: r.acted[id], Network: network, Fresh: r.fresh(id), Unsure: r.unsure(), Task: s.ActiveTask(id) != nil,
		Bare: r.bare[id], Lent: len(r.loans[id]) > 0, Watched: r.waiting[id],
		Moving: busy || op != nil && (op.From == r.m.name || op.To == r.m.name),
	}, nil
}

// content says that a container runs as it should. Its end is waited for, so that there is no need to ask the kernel, which would
// take a tenth of a second for a thousand.
func (r *reconciler) content(s *cluster.State, id int) bool {
	l, err := r.recall(s, id)
	if err != nil || !l.Watched || l.Fresh {
		return false
	}
	l.Running = true
	return decide(r.m.name, s.Container(id), l).Do == doNothing
}

// report tells the cluster how a container is, and returns its record as it was when the report was committed. That
// this host is the owner no more is no error: the replica will show it.
func (r *reconciler) report(ctx context.Context, c *cluster.Container, s cluster.ContainerState, detail string) (*cluster.Container, error) {
	return r.send(ctx, cluster.ReportContainer{ID: c.ID, Host: r.m.name, Generation: c.Generation, State: s, Detail: detail})
}

func (r *reconciler) send(ctx context.Context, report cluster.ReportContainer) (*cluster.Container, error) {
	result, err := r.m.apply(ctx, report)
	if errors.Is(err, cluster.ErrStale) || errors.Is(err, cluster.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	now, _ := result.(*cluster.Container)
	return now, nil
}

// start starts a container; fault is what has made that necessary, and is counted, or empty. The report before it is a
// compare-and-set: an agent whose replica is behind, and which is not the owner any more, gets no further.
func (r *reconciler) start(ctx context.Context, c *cluster.Container, l local, fault string) (more bool, err error) {
	now, err := r.send(ctx, cluster.ReportContainer{
		ID: c.ID, Host: r.m.name, Generation: c.Generation, State: cluster.Starting, Detail: fault, Restarted: fault != "",
	})
	if err != nil {
		return false, err
	}
	if now == nil || decide(r.m.name, now, l).Do != doStart {
		return r.m.store.State().Container(c.ID) != c, nil // otherwise the change is still on its way here
	}
	r.turn(ctx, c)
	select {
	case r.starts <- struct{}{}:
	case <-ctx.Done():
		return false, nil
	}
	free := sync.OnceFunc(func() { <-r.starts })
	defer free()
	r.mu.Lock()
	delete(r.kills, c.ID) // of an earlier run
	r.mu.Unlock()
	done := acted{Generation: now.Generation, Epoch: now.Epoch, Limits: now.Limits, Guarantee: now.Rules.Guarantee, DNS: ownResolver(now)}
	if l.Memory != "" { // it goes on with the files that it had
		done.DNS = unknownDNS
	}
	began := time.Now()
	done.Network, err = r.makeReal(ctx, now, l.Memory == runtime.Suspended)
	if runtime.Killed(err) && l.Memory == "" && ctx.Err() == nil { // by a kernel without memory, which it may have by now
		r.m.log.Warn("a program that was starting a container was killed; it is tried once more", "container", c.ID, "error", err)
		done.Network, err = r.makeReal(ctx, now, false)
	}
	if err != nil {
		if ctx.Err() != nil {
			return false, nil
		}
		r.m.log.Error("a container could not be started", "container", c.ID, "error", err)
		done.Failed, done.Missing = runtime.Explain(err, r.m.name), errors.As(err, new(*ownership.MissingError))
	}
	free()
	if err := r.note(c.ID, done); err != nil {
		return false, err
	}
	if done.Failed != "" {
		_, err = r.report(ctx, now, cluster.Failed, done.Failed)
		return false, err
	}
	r.watch(c.ID)
	if l.Memory != runtime.Suspended { // it runs inside, which may make it last: others start meanwhile
		r.m.tryScript(ctx, now, cluster.ScriptStart, "")
	}
	r.m.log.Info("started a container", "container", c.ID, "took", time.Since(began).Round(time.Millisecond))
	_, err = r.report(ctx, now, cluster.Running, now.Detail)
	return false, err
}

// makeReal fetches what is missing, starts, or has a suspended one go on, and returns the fingerprint of the NICs.
func (r *reconciler) makeReal(ctx context.Context, c *cluster.Container, suspended bool) (network string, err error) {
	if err := r.m.data.Prepare(ctx, c, ownership.Everything); err != nil {
		return "", err
	}
	if err := r.m.ensureTemplate(ctx, c.Digest); err != nil {
		return "", err
	}
	spec, err := r.m.spec(c)
	if err != nil {
		return "", err
	}
	if err := r.m.deps.Engine.Hide(c.ID, ""); err != nil { // somebody is in there
		return "", err
	}
	if suspended {
		return fingerprint(spec.NICs), r.m.deps.Engine.Start(ctx, spec)
	}
	return fingerprint(spec.NICs), r.m.startFromDisk(ctx, c, spec)
}

func (r *reconciler) stop(ctx context.Context, c *cluster.Container) error {
	if _, err := r.report(ctx, c, cluster.Stopping, ""); err != nil {
		return err
	}
	timeout := stopTimeout
	if c.GraceMS > 0 {
		timeout = time.Duration(c.GraceMS) * time.Millisecond
	}
	if c.Desired == cluster.WantDestroyed {
		timeout = destroyTimeout
	}
	asked, done, forced := r.beginStop(ctx, c.ID)
	defer done()
	if !forced {
		err := r.shutDown(asked, c, timeout)
		if err == nil || asked.Err() == nil || ctx.Err() != nil {
			return err
		}
	}
	return r.takeDown(ctx, c, 0)
}

// beginStop returns the context for asking a container to end, which a kill cuts short; forced: a kill came before.
func (r *reconciler) beginStop(ctx context.Context, id int) (asked context.Context, done func(), forced bool) {
	asked, cancel := context.WithCancel(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.kills[id]
	r.kills[id] = kill{cut: cancel}
	return asked, func() {
		cancel()
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.kills, id)
	}, k.wanted
}

// kill makes the stop that is under way, or else the next one, not wait for the container any longer. The engine is
// not called from here: its calls for one container must not overlap.
func (r *reconciler) kill(id int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	k := r.kills[id]
	k.wanted = true
	r.kills[id] = k
	if k.cut != nil {
		k.cut()
	}
}

// takeKill says whether a kill came before, and forgets it.
func (r *reconciler) takeKill(id int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	wanted := r.kills[id].wanted
	delete(r.kills, id)
	return wanted
}

// kill is what is known of the forced end of a container.
type kill struct {
	wanted bool
	cut    context.CancelFunc // ends the asking of a stop under way; nil without one
}

// update brings changed limits to the kernel. A refusal is noted, for whoever waits for the change.
func (r *reconciler) update(c *cluster.Container, a acted) error {
	a.Limits, a.Guarantee, a.Refused = c.Limits, c.Rules.Guarantee, ""
	if err := r.m.data.Check(c, ownership.Layer); err != nil { // the update would create an empty layer
		a.Refused = err.Error()
	} else if err := r.m.deps.Engine.Update(c.ID, limitsOf(c)); err != nil {
		a.Refused = refusalOf(c, err)
		r.m.log.Warn("the kernel refused a container's new limits", "container", c.ID, "error", err)
	}
	return r.note(c.ID, a)
}

// refusalOf says to a user why the kernel refuses limits; its own words are for the log.
func refusalOf(c *cluster.Container, err error) string {
	if errors.Is(err, unix.EBUSY) { // of the files that limit memory
		return fmt.Sprintf("%s uses more than %s now", c.Name, cluster.Bytes(c.Limits.RAM))
	}
	if why := runtime.Unable(""); errors.As(err, &why) {
		return runtime.Explain(why, c.Host)
	}
	return "the kernel refuses the limits: " + err.Error()
}

func (r *reconciler) destroy(ctx context.Context, c *cluster.Container) error {
	if err := r.m.deps.Engine.Destroy(ctx, c.ID); err != nil {
		return err
	}
	if err := r.forget(c.ID); err != nil {
		return err
	}
	r.m.useTemplate(c.Digest) // until now
	_, err := r.m.apply(ctx, cluster.RemoveContainer{ID: c.ID, Host: r.m.name, Generation: c.Generation})
	if errors.Is(err, cluster.ErrNotFound) || errors.Is(err, cluster.ErrStale) {
		return nil
	}
	return err
}

func limitsOf(c *cluster.Container) runtime.Limits {
	l := c.Limits
	mask := l.CPUMask
	if mask == cluster.AllCPUs {
		mask = ""
	}
	return runtime.Limits{
		RAM: l.RAM, Swap: l.Swap, Guarantee: c.Rules.Guarantee, SoftRAM: l.SoftRAM,
		MilliCPU: l.MilliCPU, CPUUnits: l.CPUUnits, CPUCount: l.VisibleCPUs(), CPUMask: mask, NUMANodes: l.NUMANodes,
		PIDs: l.PIDs, IOWeight: l.IOWeight, ReadRate: l.ReadRate, WriteRate: l.WriteRate, ReadIOPS: l.ReadIOPS, WriteIOPS: l.WriteIOPS,
		Net: runtime.Rates{In: int64(l.NetIn) / 8, Out: int64(l.NetOut) / 8}, Disk: runtime.Space{Bytes: l.Disk, Files: l.Files},
	}
}

// Spec returns what this host must know to make a container real, from the replicated state alone.
func (a *Agent) Spec(c *cluster.Container) (runtime.Spec, error) {
	m := a.member.Load()
	if m == nil {
		return runtime.Spec{}, errNoCluster()
	}
	return m.spec(c)
}

func (m *member) spec(c *cluster.Container) (runtime.Spec, error) {
	s := m.store.State()
	t := s.TemplateByDigest(c.Digest)
	if t == nil {
		return runtime.Spec{}, fmt.Errorf("the template %s of container %d is not known: %w", c.Template, c.ID, cluster.ErrNotFound)
	}
	spec := runtime.Spec{
		ID: c.ID, Generation: c.Generation, Name: c.Name, Hostname: c.Hostname, Template: c.Digest, Init: t.Init, Systemd: t.Systemd,
		UIDBase: c.UIDBase, DeviceIndex: c.DeviceIndex(), Limits: limitsOf(c), DNS: m.nameServers(),
	}
	if m.deps.Resolver != nil {
		spec.Search = []string{DNSDomain}
	}
	if len(c.NameServers) > 0 {
		spec.DNS = c.NameServers
	}
	if len(c.SearchDomains) > 0 {
		spec.Search = c.SearchDomains
	}
	spec.Folders = foldersOf(c)
	spec.Nesting, spec.Devices = slices.Contains(c.Features, cluster.FeatureNesting), c.Features.Devices()
	var err error
	nics, err := nicsOf(s, c)
	spec.NICs = shaped(nics, spec.Limits.Net)
	return spec, err
}

// foldersOf are the folders of hosts that a container has.
func foldersOf(c *cluster.Container) (out []runtime.Folder) {
	for _, f := range c.Mounts {
		out = append(out, runtime.Folder{
			Source: f.Source, Path: f.Path, ReadOnly: f.ReadOnly, Shared: f.Shared, Size: f.Size, DeviceIndex: f.Device,
		})
	}
	return out
}

// maxNameServers is how many a resolver looks at.
const maxNameServers = 3

// nameServers returns this host's and other hosts' resolvers, so that names resolve also after a move and while this
// host is down; without a resolver those of the configuration.
func (m *member) nameServers() []string {
	if m.deps.Resolver == nil {
		return m.cfg.Network.DNS
	}
	var out []string
	if p, err := netip.ParsePrefix(m.cfg.Network.Address); err == nil {
		out = append(out, p.Addr().String())
	} else if host, _, err := net.SplitHostPort(m.cfg.Advertise); err == nil {
		out = append(out, host)
	}
	for _, h := range m.store.State().Hosts() {
		host, _, err := net.SplitHostPort(h.Address)
		if err == nil && h.Name != m.name && len(out) < maxNameServers {
			out = append(out, host)
		}
	}
	return out
}
