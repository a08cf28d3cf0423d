package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// leaderLoss powers the leader off and measures the time until a surviving host has committed a change. The runs
// alternate between a change that needs only the leader, and the creation of a container, for which the scheduler may
// first choose the dead host.
func leaderLoss(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, lab.Options{}); err != nil {
		return nil, err
	}
	if err := b.ours.warm(ctx, "busybox", b.lab.Hosts()...); err != nil {
		return nil, err
	}
	var changes, creations []float64
	for run := range runs {
		took, err := b.loseLeader(ctx, run, func(cl *client.Client) error {
			_, err := cl.CreateToken(ctx, time.Minute)
			return err
		})
		if err != nil {
			return nil, err
		}
		changes = append(changes, took)
		var c api.Container
		took, err = b.loseLeader(ctx, run, func(cl *client.Client) (err error) {
			c, err = cl.Create(ctx, b.request("", "busybox"))
			return err
		})
		if err == nil {
			err = b.destroy(ctx, c)
		}
		if err != nil {
			return nil, err
		}
		creations = append(creations, took)
		logf("leader-loss: change %.2f s, create %.2f s", last(changes), last(creations))
	}
	return []result{
		absolute("leader-loss", "s", changes...),
		absolute("leader-loss-create", "s", creations...),
	}, nil
}

// loseLeader powers the leader off, repeats change on a survivor until it succeeds, and powers the host on again. It
// returns the seconds from the power failure to the success.
func (b *bench) loseLeader(ctx context.Context, run int, change func(*client.Client) error) (float64, error) {
	leader, err := b.waitHealthy(ctx)
	if err != nil {
		return 0, err
	}
	survivors := slices.DeleteFunc(b.lab.Hosts(), func(h string) bool { return h == leader })
	cl := b.clients[survivors[run%len(survivors)]]
	begin := time.Now()
	if err := b.lab.PowerOff(ctx, leader); err != nil {
		return 0, err
	}
	for err = change(cl); api.CodeOf(err) == api.CodeNoQuorum && time.Since(begin) < waitTimeout; err = change(cl) {
		logf("leader-loss: after %.2f s: %v", time.Since(begin).Seconds(), err)
	}
	took := time.Since(begin).Seconds()
	if err := errors.Join(err, b.lab.Start(ctx, leader)); err != nil {
		return 0, err
	}
	_, err = b.waitHealthy(ctx)
	return took, err
}

// waitHealthy waits until every host reports a leader and sees all hosts up, and returns the leader.
func (b *bench) waitHealthy(ctx context.Context) (leader string, err error) {
	for end := time.Now().Add(waitTimeout); time.Now().Before(end) &&
		ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		err = nil
		for _, host := range b.lab.Hosts() {
			st, statusErr := b.clients[host].Status(ctx)
			degraded := func() bool {
				return st.Leader == "" || slices.ContainsFunc(st.Hosts, func(h api.Host) bool { return !h.Alive })
			}
			if statusErr == nil && degraded() {
				statusErr = fmt.Errorf("%s has no leader, or sees a host as down", host)
			}
			leader = st.Leader
			err = errors.Join(err, statusErr)
		}
		if err == nil {
			return leader, nil
		}
	}
	return "", fmt.Errorf("the cluster did not recover: %w", errors.Join(err, ctx.Err()))
}
