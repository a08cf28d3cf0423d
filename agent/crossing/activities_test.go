package crossing_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

// activity is something that happens to a container: an operation, or work without a record.
type activity struct {
	title string // as in the documentation
	// sample is an operation of the activity on the container with CTID 1. Without one, holds and queues describe it.
	sample *cluster.Operation
	holds  []operation.Hold
	queues bool
	// run returns when the activity has ended. It is nil if TestEveryPair cannot do it; the comment says why.
	run func(context.Context, *subject) error
	// prepare brings a new container into the state that the activity needs. It may be nil.
	prepare func(*subject)
}

const sampleCTID = 1

func sample(kind cluster.OperationKind, task cluster.Task) *cluster.Operation {
	return &cluster.Operation{Kind: kind, Status: cluster.OpRunning, Container: sampleCTID, Task: &task}
}

// held returns the holds of an activity.
func (a activity) held() []operation.Hold {
	if operation.KindOf(a.sample).Evacuates { // those of its steps
		return operation.Move(sampleCTID)
	}
	if a.sample == nil {
		return a.holds
	}
	return operation.HoldsOf(a.sample)
}

// activities lists all activities. Each container has the snapshots "base" and "spare", and a mount on /old.
var activities = []activity{
	{title: "`migrate`", sample: sample(cluster.OpMigrate, cluster.Task{}), run: migrate},
	{title: "`migrate --storage`", sample: sample(cluster.OpMoveStorage, cluster.Task{}), run: moveStorage},
	{title: "`snapshot create`", sample: sample(cluster.OpSnapshot, cluster.Task{Snapshot: "new"}), run: takeSnapshot},
	{title: "`snapshot rm`", sample: sample(cluster.OpDropSnapshot, cluster.Task{Snapshot: "spare"}), run: dropSpare},
	{title: "`snapshot switch`", sample: sample(cluster.OpSwitch, cluster.Task{Snapshot: "base"}), run: switchToBase},
	{title: "`reinstall`", sample: sample(cluster.OpReinstall, cluster.Task{}), run: reinstall},
	{title: "`clone`", sample: sample(cluster.OpClone, cluster.Task{Clone: 2}), run: clone},
	{title: "`clone --count`", sample: sample(cluster.OpClones, cluster.Task{Snapshot: "base"}), run: cloneBase},
	{title: "`set --volume` or `--bind`", sample: sample(cluster.OpMount, cluster.Task{}), run: bind},
	{title: "`set --unbind`", sample: sample(cluster.OpUnmount, cluster.Task{}), run: unbind},
	{title: "`backup create`", sample: sample(cluster.OpBackup, cluster.Task{}), run: backUp},
	// It holds a new container, so restore_test.go crosses it with the others.
	{title: "`backup restore`", sample: sample(cluster.OpRestore, cluster.Task{})},

	{title: "`host drain`", sample: sample(cluster.OpDrain, cluster.Task{}), run: drain},
	{title: "`set`", holds: operation.Change(sampleCTID), run: setLimit},
	{title: "`stop`", holds: operation.Change(sampleCTID), run: stop},
	{title: "`suspend`", holds: operation.Change(sampleCTID), run: action("suspend").run},
	{title: "`destroy --now`", holds: operation.Removal(sampleCTID), run: destroy},
	{title: "`snapshot rm` of the cloned snapshot", holds: dropOfBase(), run: dropBase},
	{title: "an expiry", holds: operation.Change(sampleCTID), queues: true, run: expire},
	{title: "a wake", holds: operation.Wake(sampleCTID), queues: true, prepare: putToSleep, run: wake},
	{title: "a sync", holds: operation.Sync(sampleCTID), queues: true, prepare: replicate, run: syncStandby},
}

func dropOfBase() []operation.Hold {
	return operation.HoldsOf(sample(cluster.OpDropSnapshot, cluster.Task{Snapshot: "base"}))
}

// outcome is what happens to an activity that meets another one.
type outcome string

const (
	runs    outcome = "runs"
	waits   outcome = "waits"
	refused outcome = "refused"
)

// meeting returns what the table of package operation says about second, if first is in progress.
func meeting(first, second activity) outcome {
	kind := operation.KindOf(second.sample)
	switch {
	case !operation.Conflicts(first.held(), second.held()):
		return runs
	case second.queues || kind.Queues || kind.Evacuates:
		return waits
	}
	return refused
}

func TestEveryKindThatHoldsSomethingIsAnActivity(t *testing.T) {
	for _, kind := range operation.Kinds() {
		hasKind := func(a activity) bool { return a.sample != nil && a.sample.Kind == kind.Name }
		if kind.Holds != nil && !slices.ContainsFunc(activities, hasKind) {
			t.Errorf("the kind %s lacks a row in activities", kind.Name)
		}
	}
}

// finish waits for an operation that a request has begun.
func finish(ctx context.Context, s *subject, op api.Operation, err error) error {
	for err == nil && !op.Final() {
		op, err = s.client().Operation(ctx, op.ID, time.Second)
	}
	if err == nil && op.Status != cluster.OpDone {
		return fmt.Errorf("the %s is %s: %s", op.Kind, op.Status, op.Error)
	}
	return err
}

func migrate(ctx context.Context, s *subject) error {
	op, err := s.client().Migrate(ctx, s.name, api.MigrateRequest{To: s.target.Config.Name})
	return finish(ctx, s, op, err)
}

func moveStorage(ctx context.Context, s *subject) error {
	op, err := s.client().Migrate(ctx, s.name, api.MigrateRequest{Storage: otherPool})
	return finish(ctx, s, op, err)
}

func drain(ctx context.Context, s *subject) error {
	op, err := s.client().Drain(ctx, s.owner.Config.Name, api.PlanRequest{})
	return finish(ctx, s, op, err)
}

func takeSnapshot(ctx context.Context, s *subject) error {
	_, err := s.client().Snapshot(ctx, s.name, api.SnapshotRequest{Name: s.newName()})
	return err
}

func dropSpare(ctx context.Context, s *subject) error {
	_, err := s.client().DeleteSnapshot(ctx, s.name, "spare")
	return err
}

func dropBase(ctx context.Context, s *subject) error {
	_, err := s.client().DeleteSnapshot(ctx, s.name, "base")
	return err
}

func switchToBase(ctx context.Context, s *subject) error {
	_, err := s.client().SwitchSnapshot(ctx, s.name, "base", api.SwitchRequest{})
	return err
}

func reinstall(ctx context.Context, s *subject) error {
	_, err := s.client().Reinstall(ctx, s.name, api.ReinstallRequest{Template: "tiny"})
	return err
}

func clone(ctx context.Context, s *subject) error {
	_, err := s.client().Clone(ctx, s.name, api.CloneRequest{Name: s.newName()})
	return err
}

// cloneBase makes one clone beside the original, because the fake kernel has no images that it could send.
func cloneBase(ctx context.Context, s *subject) error {
	request := api.ClonesRequest{Clone: api.CloneRequest{Name: s.newName(), Snapshot: "base"}, Host: s.record().Host}
	if migration := s.state().ActiveMigration(s.id); migration != nil {
		request.Host = migration.To
	}
	_, err := s.client().Clones(ctx, s.name, request)
	return err
}

// backUp gets as far as the capture of the disks, during which a backup has all its holds.
func backUp(ctx context.Context, s *subject) error {
	err := s.client().Backups().Export(ctx, s.name, io.Discard)
	if err != nil && strings.Contains(err.Error(), agenttest.ErrNoCapture.Error()) {
		return nil
	}
	return err
}

func setLimit(ctx context.Context, s *subject) error {
	_, err := s.client().Set(ctx, s.name, api.SetRequest{"ram": 2 * memory})
	return err
}

func bind(ctx context.Context, s *subject) error {
	mount := cluster.Mount{Source: "/mnt", Path: "/" + s.newName(), ReadOnly: true, Shared: true}
	_, err := s.client().Set(ctx, s.name, api.SetRequest{"bind": []cluster.Mount{mount}})
	return err
}

func unbind(ctx context.Context, s *subject) error {
	_, err := s.client().Set(ctx, s.name, api.SetRequest{"unbind": []string{"/old"}})
	return err
}

func stop(ctx context.Context, s *subject) error {
	_, err := s.client().Action(ctx, s.name, "stop", api.ActionRequest{})
	return err
}

func destroy(ctx context.Context, s *subject) error {
	_, err := s.client().Action(ctx, s.name, "destroy", api.ActionRequest{Now: true})
	return err
}

// expire lets the leader's duty act at a time after the container's expiry.
func expire(ctx context.Context, s *subject) error {
	return poll(ctx, func() (bool, error) {
		err := s.expiryDuty().Tick(ctx, time.Now().Add(2*lifetime))
		return s.record().InTrash(), err
	})
}

func putToSleep(s *subject) { s.leader.Act(s.name, "sleep", api.ActionRequest{}) }

// wake repeats its packet, as a client would.
func wake(ctx context.Context, s *subject) error {
	return poll(ctx, func() (bool, error) {
		engine := s.cluster.Host(s.record().Host).Engine
		engine.SendPacket(s.id, "hello")
		return engine.Runs(s.id), nil
	})
}

func syncStandby(ctx context.Context, s *subject) error {
	var last error
	err := poll(ctx, func() (bool, error) {
		last = s.cluster.Host(s.record().Host).Node().Syncer.SyncNow(ctx, s.id)
		return last == nil, nil
	})
	if err != nil {
		return errors.Join(err, last)
	}
	return nil
}

// poll calls check until it is done, or fails.
func poll(ctx context.Context, check func() (done bool, err error)) error {
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
}
