package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Sizes of the large-lab case.
const (
	labHosts      = 50
	labContainers = 2000
	fewestHosts   = 4  // three voters and the one that joins
	labStarts     = 16 // at a time
	labSamples    = 10
	labSettle     = 20 * time.Second
	labWatch      = time.Minute // long enough to include the work that an agent does once a minute
)

// largeLab runs real containers on many lab hosts, and on a fifth of them with as many containers each.
func largeLab(ctx context.Context, b *bench, _ int) ([]result, error) {
	large := clusterSize{max(fewestHosts+1, b.sized(labHosts)), max(fewestHosts+1, b.sized(labContainers))}
	small := clusterSize{hosts: max(fewestHosts, large.hosts/5)}
	small.containers = large.containers * small.hosts / large.hosts
	return growth(small, large, func(size clusterSize) (figures, error) {
		l := &labRun{bench: newBench(b.options, b.dir), size: size}
		err := l.measure(ctx)
		return l.figures, errors.Join(err, l.close())
	})
}

// labRun is the large-lab case at one size.
type labRun struct {
	*bench
	size    clusterSize
	figures figures
}

func (l *labRun) measure(ctx context.Context) error {
	for _, step := range []func(context.Context) error{l.form, l.fill, l.join, l.rest, l.ask, l.drain, l.elect} {
		known := len(l.figures)
		if err := step(ctx); err != nil {
			return err
		}
		for _, f := range l.figures[known:] {
			l.logf("%s: %s: %.2f %s", l.size, f.name, median(f.samples), f.unit)
		}
	}
	return l.checkRunning(ctx)
}

// form creates the lab. Its last host stays outside of the cluster.
func (l *labRun) form(ctx context.Context) (err error) {
	if err := removeLab(labName); err != nil {
		return err
	}
	begin := time.Now()
	if l.lab, err = lab.Up(ctx, lab.Options{
		Name: labName, Binary: l.options.binary, Hosts: l.size.hosts, Spare: 1, RAM: idleOffered, Disk: idleOffered,
	}); err != nil {
		return err
	}
	l.figures.add("lab up", "s", time.Since(begin).Seconds())
	for _, h := range l.lab.Hosts() {
		if l.clients[h], err = l.lab.Client(h); err != nil {
			return err
		}
	}
	l.roles.endpoint = l.lab.Hosts()[1] // it forwards the requests, unless the leader has changed
	_, err = l.template(ctx, "busybox")
	return err
}

func smallestContainer(start bool) api.CreateRequest {
	return api.CreateRequest{
		Spec: cluster.Spec{Template: "busybox", Limits: cluster.Limits{RAM: idleRAM}}, Start: start,
	}
}

// fill starts the containers on the hosts that the scheduler chooses. It starts the last ones singly, and times them.
func (l *labRun) fill(ctx context.Context) error {
	start := func(ctx context.Context, i int) error {
		c, err := l.client().Create(ctx, smallestContainer(true))
		if err == nil && c.State != cluster.Running {
			err = fmt.Errorf("it is %s on %s: %s", c.State, c.Host, c.Detail)
		}
		if err != nil {
			return fmt.Errorf("failed to start container %d of %d: %w", i+1, l.size.containers, err)
		}
		if i%100 == 99 {
			l.logf("%s: started container %d", l.size, i+1)
		}
		return nil
	}
	starts, running := errgroup.WithContext(ctx)
	starts.SetLimit(labStarts)
	first := max(0, l.size.containers-labSamples)
	for i := 0; i < first && running.Err() == nil; i++ {
		starts.Go(func() error { return start(running, i) })
	}
	err := starts.Wait()
	var took []float64
	for i := first; i < l.size.containers && err == nil; i++ {
		begin := time.Now()
		err = start(ctx, i)
		took = append(took, ms(time.Since(begin)))
	}
	l.figures.add("run", "ms", took...)
	return err
}

// join adds the spare host to the full cluster.
func (l *labRun) join(ctx context.Context) error {
	begin := time.Now()
	if err := l.lab.Join(ctx, l.lab.Hosts()[l.size.hosts-1]); err != nil {
		return err
	}
	l.figures.add("join", "ms", ms(time.Since(begin)))
	return l.checkRunning(ctx)
}

// checkRunning checks that all hosts are up and that all containers run and were never restarted. It notes the leader.
func (l *labRun) checkRunning(ctx context.Context) error {
	var seen string
	err := waitUntil(ctx, "all hosts and containers to run", time.Second, func() (bool, error) {
		st, err := l.client().Status(ctx)
		up := slices.DeleteFunc(st.Hosts, func(h api.Host) bool { return !h.Healthy })
		running := slices.DeleteFunc(st.Containers,
			func(c api.Container) bool { return c.State != cluster.Running || c.Restarted != 0 })
		now := clusterSize{len(up), len(running)}
		l.roles.leader = st.Leader
		seen = fmt.Sprintf("%s, leader %q, error %v", now, st.Leader, err)
		return now == l.size && st.Leader != "", nil
	})
	if err != nil {
		return fmt.Errorf("%w; last seen: %s", err, seen)
	}
	return nil
}

// rest measures the agents while nothing is requested.
func (l *labRun) rest(ctx context.Context) error {
	if err := wait.Sleep(ctx, labSettle/time.Duration(l.shrunkTime())); err != nil {
		return err
	}
	hosts := l.lab.Hosts()
	leader := l.roles.leader
	busy := make([]float64, len(hosts))
	memory := make([]float64, len(hosts))
	var all errgroup.Group
	for i, host := range hosts {
		all.Go(func() error {
			pid, err := l.lab.AgentPID(host)
			if err == nil {
				busy[i], err = cpuPercent(ctx, pid, labWatch/time.Duration(l.shrunkTime()))
			}
			if err == nil {
				memory[i], err = memoryOf(pid, "VmRSS")
			}
			return err
		})
	}
	if err := all.Wait(); err != nil {
		return err
	}
	if err := l.checkRunning(ctx); err != nil {
		return err
	}
	if l.roles.leader != leader {
		return fmt.Errorf("the leader of the idle cluster changed from %s to %s", leader, l.roles.leader)
	}
	at := slices.Index(hosts, leader)
	l.figures.add("idle CPU, leader", "%", busy[at])
	l.figures.add("idle CPU, other agents", "%", slices.Delete(busy, at, at+1)...)
	l.figures.add("memory, leader", "MiB", memory[at])
	l.figures.add("memory, other agents", "MiB", slices.Delete(memory, at, at+1)...)
	return nil
}

// shrunkTime returns the divisor of the waiting times.
func (l *labRun) shrunkTime() int { return min(max(1, l.options.shrink), 10) }

// ask times ls, and the placement of a container that does not start.
func (l *labRun) ask(ctx context.Context) error {
	var lists, placements []float64
	for range labSamples {
		begin := time.Now()
		if err := l.vzcluster(ctx, "ls"); err != nil {
			return err
		}
		lists = append(lists, ms(time.Since(begin)))
		begin = time.Now()
		c, err := l.client().Create(ctx, smallestContainer(false))
		placements = append(placements, ms(time.Since(begin)))
		if err == nil {
			err = l.destroy(ctx, c)
		}
		if err != nil {
			return err
		}
	}
	l.figures.add("ls", "ms", lists...)
	l.figures.add("placement", "ms", placements...)
	return l.checkRunning(ctx)
}

// drain empties the leader, so that its loss then stops no container.
func (l *labRun) drain(ctx context.Context) error {
	hosts, err := l.client().Hosts(ctx)
	if err != nil {
		return err
	}
	host := hosts[slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == l.roles.leader })]
	total, downtimes, err := l.drainOnce(ctx, host.Name, max(1, host.Containers))
	if err != nil {
		return err
	}
	l.figures.add("drained containers", "", float64(len(downtimes)))
	l.figures.add("drain, per container", "ms", total/float64(len(downtimes)))
	l.figures.add("drain, downtime", "ms", downtimes...)
	if err := l.checkRunning(ctx); err != nil || l.roles.leader == host.Name {
		return err
	}
	return fmt.Errorf("the leader changed from %s to %s during the drain", host.Name, l.roles.leader)
}

// elect times the first change after the leader has lost its power.
func (l *labRun) elect(ctx context.Context) error {
	took, err := l.loseLeader(ctx, 0, func(cl *client.Client) error {
		_, err := cl.CreateToken(ctx, time.Minute)
		return err
	})
	l.figures.add("leader loss", "s", took)
	return err
}
