package main

import (
	"context"
	"errors"
	"log"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// runBatch takes programs through all steps, and removes their containers. A program's failure is part of its result.
// An error means that the lab is no longer usable.
func runBatch(ctx context.Context, bed *testbed, programs []program) (results []result, err error) {
	var trials []*trial
	for _, p := range programs {
		t := &trial{bed: bed, result: result{program: p, outcomes: map[step]outcome{}}}
		usable := slices.ContainsFunc(operations, func(s step) bool { return bed.runs(p, s) })
		if usable {
			trials = append(trials, t)
		} else {
			results = append(results, t.result)
		}
	}

	var installs errgroup.Group
	installs.SetLimit(2)
	for _, t := range trials {
		installs.Go(func() error {
			t.attempt(ctx, setupStep, t.setUp)
			return nil
		})
	}
	_ = installs.Wait() // the results have the errors

	// The programs take turns, so that one does not lengthen the downtime of another.
	for _, t := range trials {
		t.attempt(ctx, setupStep, t.begin)
		t.attempt(ctx, migrationStep, t.migrate)
		t.attempt(ctx, sleepStep, t.sleep)
		t.attempt(ctx, snapshotStep, t.snapshot)
		t.pause()
	}
	if bed.shared != nil {
		err = failOver(ctx, bed, trials)
	}

	for _, t := range trials {
		results = append(results, t.result)
		if t.host != "" {
			err = errors.Join(err, bed.do(ctx, "destroy", "-y", "--force", "--now", t.program.name))
		}
	}
	return results, err
}

// failOver cuts the power of the host on which all programs run under their clients, and starts it again afterwards.
func failOver(ctx context.Context, bed *testbed, trials []*trial) error {
	host := bed.hosts[1]
	onStandby := map[*trial]int64{}
	for _, t := range trials {
		t.attempt(ctx, failoverStep, func(ctx context.Context) (err error) {
			last := t.client.last.Load()
			if err := t.reconnect(ctx, span{last, last}); err != nil {
				return err
			}
			onStandby[t], err = t.protect(ctx, host)
			return err
		})
	}
	if len(onStandby) == 0 {
		return nil
	}
	if err := bed.shared.PowerOff(ctx, host); err != nil {
		return err
	}
	for t := range onStandby {
		if t.client != nil {
			t.client.abort()
		}
	}
	for _, t := range trials {
		t.attempt(ctx, failoverStep, func(ctx context.Context) error { return t.awaitFailover(ctx, onStandby[t]) })
	}
	return bed.shared.Start(ctx, host)
}

// attempt runs a part of a step and records its outcome, unless an earlier step has failed or the lab cannot run it.
func (t *trial) attempt(ctx context.Context, s step, do func(context.Context) error) {
	if t.failed() || t.outcomes[setupStep] == unavailable || !t.bed.runs(t.program, s) {
		return
	}
	began := time.Now()
	err := do(ctx)
	reason, refusalExpected := t.program.Refused[s]
	switch {
	case err == nil && refusalExpected:
		t.fail(ctx, s, errors.New("it was not refused; update program.yaml"))
	case err == nil:
		t.outcomes[s] = passed
		log.Printf("%s: %s, %.0f s", t.program.name, s, time.Since(began).Seconds())
	case errors.Is(err, errUnavailable):
		t.outcomes[s] = unavailable
		log.Printf("%s: %v", t.program.name, err)
	case refusalExpected && strings.Contains(err.Error(), reason):
		t.outcomes[s] = refused
		if err := t.checkUndisturbed(ctx); err != nil {
			t.fail(ctx, s, err)
		}
	default:
		t.fail(ctx, s, err)
	}
}

// pause stops the client while the other programs of the batch have their turn.
func (t *trial) pause() {
	if t.client == nil || t.failed() {
		return
	}
	if err := t.client.stop(); err != nil {
		t.outcomes[snapshotStep] = failed
		log.Printf("%s: FAILED at the end of its turn: %v", t.program.name, err)
	}
}

func (t *trial) fail(ctx context.Context, s step, err error) {
	t.outcomes[s] = failed
	if t.client != nil {
		t.client.abort()
	}
	journal, _ := t.shell(ctx, "journalctl -n 25 --no-pager") // empty if the container does not run
	log.Printf("%s: FAILED in the %s: %v\n%s", t.program.name, s, err, journal)
}
