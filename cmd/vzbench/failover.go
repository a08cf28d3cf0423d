package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// loadBlock is the size of a block of `load write`, in bytes.
const loadBlock = 100_000

// failover powers off the host of a Debian container with nginx, which stores 1 MB per second. From outside it measures
// when nginx serves again, and how many seconds of acknowledged writes are lost. In every fourth run the host is also
// the leader.
func failover(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	t, err := b.startService(ctx, "nginx", "--ram", "512M", "--ha")
	if err != nil {
		return nil, err
	}
	c, err := b.waitSynced(ctx, t.id)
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
			if err := b.ours.do(ctx, "migrate", strconv.Itoa(c.ID), to); err != nil {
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
		logf("failover to %s (the leader was %s): serves after %.1f s, lost %.1f s of writes", c.Host, leader,
			last(down), last(lost))
	}
	return []result{
		absolute("failover", "s", down...), absolute("failover-worst", "s", slices.Max(down)),
		absolute("lost-writes-worst", "s", slices.Max(lost)),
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

// failOver powers the owner off and on again, and updates c.
func (b *bench) failOver(
	ctx context.Context, c *api.Container, phase time.Duration,
) (down, lost time.Duration, err error) {
	clients, stop := context.WithCancel(ctx)
	defer stop()
	pages := b.ours.records(clients, b.ours.loadProgram, "get", "http://"+addressOf(*c)+":80/")
	acks := b.ours.records(clients, b.ours.loadProgram, "write", addressOf(*c)+":"+loadPort)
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
	b.ours.via = old.HA.Standby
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
	served := pages.times()
	first, _ := slices.BinarySearch(served, off+1)
	if *c, err = b.waitRunningOn(ctx, c.ID, old.HA.Standby); err != nil {
		return 0, 0, err
	}
	size, err := b.ours.in(c.ID)(ctx, nil, "stat", "-c", "%s", "/data/stream")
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
	return time.Unix(0, served[first]).Sub(began), lost, b.ours.waitForLoad(ctx, addressOf(*c)+":"+loadPort)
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

// startService starts a Debian container with the load program on the owner's host. Flags are for `run`.
func (b *bench) startService(ctx context.Context, template string, flags ...string) (*trial, error) {
	t := b.newTrial(workload{name: template, template: template}, b.ours)
	t.host = b.owner
	if err := t.create(ctx, append(flags, "--cpus", "0", "--disk", "0")...); err != nil {
		return nil, err
	}
	if err := b.age(ctx, b.ours, strconv.Itoa(t.id), "/"); err != nil {
		return nil, err
	}
	return t, t.startLoad(ctx)
}
