package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// Goals of the failover case, in seconds.
const (
	goalFailover      = 15.0
	goalWorstFailover = 20.0
	goalLostWrites    = 10.0
)

// loadBlock is the size of a block of `load write`, in bytes.
const loadBlock = 100_000

// failover powers off the host of a Debian container with nginx, which stores 1 MB per second. From outside it measures
// when nginx serves again, and how many seconds of acknowledged writes are lost. In every fourth run the host is also
// the leader.
func failover(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx); err != nil {
		return nil, err
	}
	c, err := b.createService(ctx, "nginx", true)
	if err != nil {
		return nil, err
	}
	var down, lost []float64
	for run := range runs {
		leader, err := b.waitHealthy(ctx)
		if err != nil {
			return nil, err
		}
		if to := ownerFor(run, c, leader, b.lab.Hosts()); to != c.Host {
			if _, err := b.migrate(ctx, c.ID, to, cluster.ModeLive); err != nil {
				return nil, err
			}
		}
		// The power fails at any time between two syncs.
		phase := cluster.DefaultRPO * time.Duration(run) / time.Duration(runs)
		d, l, err := b.failOver(ctx, &c, phase)
		if err != nil {
			return nil, err
		}
		down = append(down, d.Seconds())
		lost = append(lost, l.Seconds())
		b.logf("failover to %s (the leader was %s): serves after %.1f s, lost %.1f s of writes", c.Host, leader,
			last(down), last(lost))
	}
	clear(b.migrations)
	return []result{
		absolute("failover", "s", down, goalFailover), quantile("failover-worst", "s", down, 100, goalWorstFailover),
		quantile("lost-writes-worst", "s", lost, 100, goalLostWrites),
	}, nil
}

// ownerFor returns the host that a run powers off. An election adds more than a second, so it must not depend on the
// previous election how many runs have one.
func ownerFor(run int, c api.Container, leader string, hosts []string) string {
	switch {
	case run%4 == 0:
		return leader
	case c.Host != leader:
		return c.Host
	}
	return hosts[slices.IndexFunc(hosts, func(h string) bool { return h != leader })]
}

// quantile is like absolute, but the goal applies to percentile p.
func quantile(name, unit string, ours []float64, p, goal float64) result {
	r := absolute(name, unit, ours, goal)
	r.Ours = percentile(ours, p)
	return r.checkGoal()
}

// failOver powers the owner off and on again, and updates c.
func (b *bench) failOver(
	ctx context.Context, c *api.Container, phase time.Duration,
) (down, lost time.Duration, err error) {
	clients, stop := context.WithCancel(ctx)
	defer stop()
	pages := b.records(clients, outsideLoad, "get", "http://"+addressOf(*c)+":80/")
	acks := b.records(clients, outsideLoad, "write", addressOf(*c)+":"+loadPort)
	if err := pages.waitFor(ctx, "a page", 0); err != nil {
		return 0, 0, err
	}
	if err := acks.waitFor(ctx, "the first write", 0); err != nil {
		return 0, 0, err
	}
	old, err := b.waitSynced(ctx, c.ID)
	if err != nil {
		return 0, 0, err
	}
	b.roles.endpoint = old.HA.Standby
	time.Sleep(phase)
	began := time.Now()
	if err := b.lab.PowerOff(ctx, old.Host); err != nil {
		return 0, 0, err
	}
	off := time.Now().Add(100 * time.Millisecond).UnixNano() // the client may still be reading a page
	if err := pages.waitFor(ctx, "nginx to serve again", off); err != nil {
		return 0, 0, err
	}
	if err := b.lab.Start(ctx, old.Host); err != nil {
		return 0, 0, err
	}
	if err := b.install(ctx, old.Host); err != nil {
		return 0, 0, err
	}
	served := pages.times()
	first, _ := slices.BinarySearch(served, off+1)
	if *c, err = b.waitRunningOn(ctx, c.ID, old.HA.Standby); err != nil {
		return 0, 0, err
	}
	size, err := b.runIn(ctx, c.ID, nil, "stat", "-c", "%s", "/data/stream")
	if err != nil {
		return 0, 0, err
	}
	bytes, err := strconv.Atoi(strings.TrimSpace(string(size)))
	if err != nil {
		return 0, 0, err
	}
	if lost, err = lostWrites(acks.times(), bytes/loadBlock); err != nil {
		return 0, 0, err
	}
	return time.Unix(0, served[first]).Sub(began), lost, b.waitForLoad(ctx, addressOf(*c)+":"+loadPort)
}

// lostWrites returns the time from the acknowledgement of the last block that was kept to the last acknowledgement.
func lostWrites(acks []int64, kept int) (time.Duration, error) {
	if kept == 0 || kept > len(acks)+1 { // one block may be stored but not acknowledged
		return 0, fmt.Errorf("the standby has %d of %d blocks, although it had synced the first", kept, len(acks))
	}
	return time.Duration(acks[len(acks)-1] - acks[min(kept, len(acks))-1]), nil
}

func addressOf(c api.Container) string {
	address, _, _ := strings.Cut(c.Addresses[0], "/")
	return address
}

// waitForContainer waits until a container meets a condition, and returns it.
func (b *bench) waitForContainer(
	ctx context.Context, id int, what string, met func(api.Container) bool,
) (c api.Container, err error) {
	var last error
	err = waitWithin(ctx, copyTimeout, what, 100*time.Millisecond, func() (bool, error) {
		c, last = b.client().Container(ctx, strconv.Itoa(id))
		return last == nil && met(c), nil
	})
	if err != nil {
		return c, errors.Join(fmt.Errorf("container %d is %s on %s with %+v: %w", id, c.State, c.Host, c.HA, err), last)
	}
	return c, nil
}

func (b *bench) waitRunningOn(ctx context.Context, id int, host string) (api.Container, error) {
	return b.waitForContainer(ctx, id, "the container to run on "+host,
		func(c api.Container) bool { return c.Host == host && c.State == cluster.Running })
}

// waitSynced waits until the standby has all that a container wrote before the call.
func (b *bench) waitSynced(ctx context.Context, id int) (api.Container, error) {
	began := time.Now()
	return b.waitForContainer(ctx, id, "a sync",
		func(c api.Container) bool { return c.HA.Ready && c.HA.SyncedAt.After(began) })
}

// createService creates a Debian container in which systemd runs the load program, and prepares the outside machine.
func (b *bench) createService(ctx context.Context, template string, ha bool) (c api.Container, err error) {
	program, err := b.buildProgram(ctx, "load")
	if err != nil {
		return c, err
	}
	if _, err := b.template(ctx, template); err != nil {
		return c, err
	}
	r := b.request(b.roles.owner, template)
	if ha {
		r.RPOMS = cluster.DefaultRPOMS
	}
	if c, err = b.createAs(ctx, r); err != nil {
		return c, err
	}
	f, err := os.Open(program)
	if err != nil {
		return c, err
	}
	defer f.Close()
	if err := b.copyProgram(ctx, lab.Outside, program, outsideLoad); err != nil {
		return c, err
	}
	if err := waitForSystemd(ctx, b.runner(c.ID)); err != nil {
		return c, err
	}
	const install = `cat >` + loadPath + ` && chmod 755 ` + loadPath + `
		printf '[Service]\nExecStart=` + loadPath + ` serve ` + loadPort + ` 1\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/load.service
		systemctl enable -q --now load; sync`
	if _, err := b.runIn(ctx, c.ID, f, "sh", "-ec", install); err != nil {
		return c, err
	}
	return c, b.waitForLoad(ctx, addressOf(c)+":"+loadPort)
}
