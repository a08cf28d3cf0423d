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
)

// Sizes of the large-lab case.
const (
	labHosts      = 50
	labContainers = 2000
	fewestHosts   = 4  // three voters and the one that joins
	labStarts     = 16 // at a time
	labSamples    = 10
	labWatch      = time.Minute // long enough to include the work that an agent does once a minute
)

// largeLab runs real containers on many lab hosts, and on a fifth of them with as many containers each.
func largeLab(ctx context.Context, b *bench, _ int) ([]result, error) {
	large := clusterSize{max(fewestHosts+1, b.sized(labHosts)), max(fewestHosts+1, b.sized(labContainers))}
	small := clusterSize{hosts: max(fewestHosts, large.hosts/5)}
	small.containers = large.containers * small.hosts / large.hosts
	return growth(small, large, func(size clusterSize) (figures, error) {
		l := &labRun{bench: newBench(b.options), size: size}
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
			logf("%s: %s: %.2f %s", l.size, f.name, median(f.samples), f.unit)
		}
	}
	return l.checkRunning(ctx)
}

// form creates the lab. Its last host stays outside of the cluster.
func (l *labRun) form(ctx context.Context) error {
	if err := l.up(ctx, lab.Options{Hosts: l.size.hosts, Spare: 1, RAM: idleOffered, Disk: idleOffered}); err != nil {
		return err
	}
	return l.ours.importTemplate(ctx, "busybox")
}

// fill starts the containers on the hosts that the scheduler chooses. It starts the last ones singly, and times them.
func (l *labRun) fill(ctx context.Context) error {
	starts, running := errgroup.WithContext(ctx)
	starts.SetLimit(labStarts)
	first := max(0, l.size.containers-labSamples)
	for i := 0; i < first && running.Err() == nil; i++ {
		starts.Go(func() error {
			_, err := l.startSmallest(running, "")
			return err
		})
	}
	err := starts.Wait()
	for i := first; i < l.size.containers && err == nil; i++ {
		var took float64
		took, err = l.startSmallest(ctx, "")
		l.figures.add("run", "ms", took)
	}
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
		l.leader = st.Leader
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
	percent, leader, err := l.idleCPU(ctx, l.ours, labWatch)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(l.lab.Hosts(), func(h string) bool { return h == leader })
	for _, host := range append(others, leader) {
		pid, err := l.lab.AgentPID(host)
		if err != nil {
			return err
		}
		memory, err := memoryOf(pid, "VmRSS")
		if err != nil {
			return err
		}
		role := map[bool]string{true: "leader", false: "other agents"}[host == leader]
		l.figures.add("idle CPU, "+role, "%", percent[host])
		l.figures.add("memory, "+role, "MiB", memory)
	}
	return l.checkRunning(ctx)
}

// ask times ls, and the placement of a container that does not start.
func (l *labRun) ask(ctx context.Context) error {
	var lists, placements []float64
	for range labSamples {
		begin := time.Now()
		if err := l.ours.do(ctx, "ls"); err != nil {
			return err
		}
		lists = append(lists, ms(time.Since(begin)))
		begin = time.Now()
		c, err := l.client().Create(ctx, smallestContainer())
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
	host := hosts[slices.IndexFunc(hosts, func(h api.Host) bool { return h.Name == l.leader })]
	total, downtimes, err := l.drainOnce(ctx, host.Name, max(1, host.Containers))
	if err != nil {
		return err
	}
	l.figures.add("drained containers", "", float64(len(downtimes)))
	l.figures.add("drain, per container", "ms", total/float64(len(downtimes)))
	l.figures.add("drain, downtime", "ms", downtimes...)
	if err := l.checkRunning(ctx); err != nil || l.leader == host.Name {
		return err
	}
	return fmt.Errorf("the leader changed from %s to %s during the drain", host.Name, l.leader)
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

// drainOnce drains a host that has count containers. It returns the total time and the downtimes, in ms.
func (b *bench) drainOnce(ctx context.Context, host string, count int) (total float64, downtimes []float64, err error) {
	begin := time.Now()
	op, err := b.client().Drain(ctx, host, api.PlanRequest{})
	if err == nil {
		op, err = b.finish(ctx, op)
	}
	if err != nil {
		return 0, nil, err
	}
	total = ms(time.Since(begin))
	ops, err := b.client().Operations(ctx)
	if err != nil {
		return 0, nil, err
	}
	for _, o := range ops {
		if o.Parent == op.ID && o.Result != nil {
			downtimes = append(downtimes, o.Result.DowntimeMS)
		}
	}
	if len(downtimes) < count {
		return 0, nil, fmt.Errorf("only %d of %d containers were migrated", len(downtimes), count)
	}
	return total, downtimes, nil
}
