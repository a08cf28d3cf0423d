package engine

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/engine/activity"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// sleepFile holds the runtime.Sleep in the saved memory of a container. It appears, migrates and ends with that memory.
var sleepFile = checkpoint.File[*runtime.Sleep]{
	Name:     "vz-sleep.json",
	Limit:    maxImageFile,
	Durable:  true,
	Encoding: checkpoint.JSON[*runtime.Sleep](),
}

// settleTime lets a container answer the packets that it got just before its stand-in took over.
const settleTime = 20 * time.Millisecond

// Sleeper suspends containers behind a stand-in. Lifecycle.Start wakes them.
type Sleeper struct {
	dir       dataDir
	oci       runtime.OCI
	cgroups   runtime.Cgroups
	network   runtime.Network
	standIns  runtime.StandIns
	suspender *Suspender
	preflight *Preflight
	inspector *Inspector
}

// Notify calls runtime.StandIns.Notify.
func (sl *Sleeper) Notify(events runtime.StandInEvents) { sl.standIns.Notify(events) }

// Activity returns a sample of a running container. If last is an earlier sample, the result may lack TCP listeners,
// and has the cron job of that sample. Otherwise the call reads files of the container, which may take seconds.
func (sl *Sleeper) Activity(id int, last *runtime.Activity) (a runtime.Activity, err error) {
	st, err := sl.oci.Status(id)
	if err == nil && !st.Running {
		err = fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	if err != nil {
		return a, err
	}
	pids, unlisted := sl.cgroups.PIDs(id)
	u, unmeasured := sl.cgroups.Usage(id)
	cpu := time.Duration(u.CPUUsec) * time.Microsecond
	if last != nil && cpu < last.CPU { // it has restarted
		last = runtime.NoActivity()
	}
	a, err = activity.Read(st.PID, pids, last)
	a.CPU = cpu
	a.Disk = u.Read + u.Written
	if last != nil {
		a.Cron = last.Cron
	} else if err == nil {
		a.Cron, err = sl.inspector.guests.nextCronJob(id, pids)
	}
	return a, errors.Join(unlisted, unmeasured, err)
}

// Sleep directs the traffic of a running container to a stand-in and suspends the container. It calls idle once the
// container is frozen. After an error, including that of idle, the container runs and has lost no frame, unless the
// error is runtime.ErrBroken.
func (sl *Sleeper) Sleep(ctx context.Context, s runtime.Spec, epoch uint64, idle func(runtime.Activity) error) error {
	record := runtime.Sleep{Epoch: epoch}
	isBooting := sl.inspector.isBooting(s)
	unwanted := func() error {
		if sl.standIns.Listen(s.ID, record.Ports) {
			return runtime.ErrWanted
		}
		return nil
	}
	frozen := func() error {
		a, err := sl.Activity(s.ID, nil)
		if err != nil {
			return err
		}
		if err := idle(a); err != nil {
			return err
		}
		st, _ := sl.oci.Status(s.ID) // OwnRules fails without the pid
		u, _ := sl.cgroups.Usage(s.ID)
		record.Memory = u.Own
		record.Ports = a.Ports
		record.Ports.Booting = isBooting
		record.Ports.WakeOn = s.WakeOn
		record.Timer = a.NextTimer()
		if record.Ports.Filters, record.Ports.Redirects, err = activity.OwnRules(st.PID); err != nil {
			return err
		}
		return unwanted()
	}
	saved := func(images string) error {
		if err := unwanted(); err != nil {
			return err
		}
		return sleepFile.Write(images, &record)
	}
	err := sl.standIns.Begin(s.ID, s.NICs, nil)
	if err == nil {
		err = wait.Sleep(ctx, settleTime)
	}
	if err == nil {
		err = sl.suspender.suspend(ctx, s, pages.WithoutDelay(), frozen, saved)
	}
	if suspension, _ := sl.suspender.Suspension(s.ID); err == nil || suspension == runtime.Suspended {
		return err // it must not run once its memory is complete
	}
	return errors.Join(err, sl.EndStandIn(context.WithoutCancel(ctx), s))
}

// Sleeping returns the record of a container that sleeps, or nil, and whether the container has a stand-in.
func (sl *Sleeper) Sleeping(id int) (record *runtime.Sleep, standIn bool, err error) {
	standIn = sl.standIns.Exists(id)
	images := filepath.Join(sl.dir.saved(id), memory)
	record, err = sleepFile.Read(images)
	if record == nil && err == nil {
		return nil, standIn, nil
	}
	if errors.Is(err, checkpoint.ErrInvalid) { // without the record, it is resumed like a suspended container
		return nil, standIn, nil
	}
	// A wake that fails boots from the disk. Newer memory counts as suspended, because a resume that fails keeps it.
	if errors.Is(formatversion.Checkpoint.CheckDir(images), formatversion.ErrNewer) {
		return nil, standIn, nil
	}
	if err != nil {
		return nil, standIn, fmt.Errorf("failed to check whether container %d sleeps: %w", id, err)
	}
	return record, standIn, nil
}

// Release removes what an interrupted sleep or wake has left of a sleeping container, except its stand-in (idempotent).
func (sl *Sleeper) Release(ctx context.Context, id int) error {
	su := sl.suspender
	return errors.Join(su.resources.release(ctx, id), su.criu.WaitForCRIU(ctx, filepath.Join(sl.dir.saved(id), memory)))
}

// StandIn creates or updates the stand-in of a sleeping container (idempotent).
func (sl *Sleeper) StandIn(s runtime.Spec, ports runtime.OpenPorts) error {
	ports.WakeOn = s.WakeOn
	return sl.standIns.Begin(s.ID, s.NICs, &ports)
}

// EndStandIn removes the stand-in of a container (idempotent). A container that runs gets the held frames, and is
// thawed if it was left frozen on its way to sleep. For any other, s needs only the ID.
func (sl *Sleeper) EndStandIn(ctx context.Context, s runtime.Spec) error {
	st, err := sl.oci.Status(s.ID)
	if err != nil {
		return err
	}
	if !st.Running {
		return sl.standIns.End(s.ID, nil)
	}
	c := sl.suspender.checkpointer
	if err := c.ClearImages(ctx, filepath.Join(sl.dir.saved(s.ID), memoryNew)); err != nil { // waits for CRIU
		return err
	}
	if err := c.Thaw(ctx, s); err != nil { // it also takes the traffic back
		return err
	}
	err = sl.standIns.End(s.ID, s.NICs)
	pids, _ := sl.cgroups.PIDs(s.ID) // it may have exited
	interruptCron(pids)
	return err
}

// WaitBooted calls Inspector.WaitBooted.
func (sl *Sleeper) WaitBooted(ctx context.Context, s runtime.Spec) bool {
	return sl.inspector.WaitBooted(ctx, s)
}

// Deliver passes frames from runtime.StandInEvents.Undelivered to a running container.
func (sl *Sleeper) Deliver(s runtime.Spec, frames [][]byte) error {
	return sl.network.Replay(s.ID, s.NICs, frames)
}

// KeepSuspended turns a sleeping container into a suspended one (idempotent).
func (sl *Sleeper) KeepSuspended(id int) error {
	return sleepFile.Remove(filepath.Join(sl.dir.saved(id), memory))
}

// FreeMemory returns the bytes of memory that this host has available.
func (sl *Sleeper) FreeMemory() (int64, error) {
	free, err := sl.preflight.FreeCapacity()
	return free.RAM, err
}
