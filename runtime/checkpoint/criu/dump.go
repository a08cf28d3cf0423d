package criu

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/checkpoint-restore/go-criu/v8/rpc"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/repair"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Dump implements runtime.Checkpointer. An error includes the first error line of CRIU. The full log is dump.log in the
// images directory.
func (c *Criu) Dump(ct runtime.Checkpoint, pid int, images string, ready func()) (err error) {
	defer func() { err = cleanUpOnError(err, images) }()
	defer unbind(images)
	s, own, err := c.startDump(images, pid)
	if err != nil {
		return err
	}
	if ct.Pages != nil {
		s.pages.serve(ct.Pages.Serve)
	}
	var hookErr error // of our own part of the dump
	defer func() {
		if err = s.pages.end(err); (s.failed || hookErr != nil) && !s.pages.broken {
			err = markFailure(runtime.ErrDumpFailed, err)
		}
	}()
	defer func() { s.end(err) }()
	before, err := ct.PIDs()
	if err != nil {
		return err
	}
	recorded := wait.Async(func() error { return repair.Record(ct, before, images) })
	defer func() { _ = recorded() }() // it writes to the images directory
	capture := process.StartCapture(process.Container{PIDs: before, UIDBase: ct.UID, CPUs: ct.CPUs}, images)
	defer func() { _ = capture.Wait() }() // so does this
	inFlight := wait.Async(func() error { return tcp.Save(pid, images) })
	defer func() { _ = inFlight() }() // and this
	inspected := wait.Async(func() error { return s.files.Inspect(ct, pid, before, true) })
	saved := wait.Async(func() error {
		if err := inspected(); err != nil {
			return err
		}
		return s.files.SaveDeleted(images)
	})
	defer func() { _ = saved(); s.files.Release() }()
	answer := func(script string, _ int) (err error) {
		defer func() { hookErr = cmp.Or(hookErr, err) }()
		switch script {
		case "query-ext-files": // CRIU dumps open files next
			if err := inspected(); err != nil {
				return err
			}
			s.external = s.files.External()
			return errors.Join(recorded(), capture.Ready(), inFlight())
		case "post-dump":
			if err := errors.Join(recorded(), capture.Wait(), saved()); err != nil {
				return err
			}
			if err := errors.Join(s.files.EditImages(images), dropConntrackImages(images)); err != nil {
				return err
			}
			if own != nil {
				if err := own.write(images); err != nil {
					return err
				}
			}
			if ct.Lazy { // nothing will request the omitted pages from CRIU
				s.pages.ours.Close()
			}
			if ready != nil {
				ready()
			}
		}
		return nil
	}
	if s.pending == nil {
		err = s.requestDump(ct, pid, images)
	}
	if err == nil {
		_, err = s.follow(rpc.CriuReqType_DUMP, s.pending.first, answer)
	}
	if err != nil {
		// Check immediately: code that CRIU left in a process can kill it at any moment.
		damaged := c.damaged(before, ct.PIDs)
		err = withLogCause(err, filepath.Join(images, "dump.log"))
		_ = inspected() // close releases the pins that it makes
		if s.close(); s.killed() && (damaged || c.damagedSoon(before, ct.PIDs)) {
			return fmt.Errorf("%w: %w", runtime.ErrBroken, err)
		}
		if s.killed() {
			return fmt.Errorf("%w: %w", runtime.ErrCutOff, err)
		}
		return err
	}
	return nil
}

// Begin implements runtime.Checkpointer. It lets CRIU do its host checks, which come before it touches any process.
func (c *Criu) Begin(ct runtime.Checkpoint, pid int, images string) error {
	s, err := c.startFor(images, job{in: pid})
	if err != nil {
		return err
	}
	if pids, err := ct.PIDs(); err == nil {
		_ = s.files.Inspect(ct, pid, pids, false) // the processes still change; Dump repeats it and reports errors
	}
	err = s.requestDump(ct, pid, images)
	if err == nil && s.pending.first.GetType() != rpc.CriuReqType_NOTIFY {
		err = responseError(s.pending.first)
	}
	if err != nil {
		s.close()
		return fmt.Errorf("checkpoint: %w", withLogCause(err, filepath.Join(images, "dump.log")))
	}
	c.keep(images, s)
	return nil
}

// requestDump starts a dump and waits for CRIU's first notification.
func (s *session) requestDump(ct runtime.Checkpoint, pid int, images string) error {
	dir, err := os.Open(images)
	if err != nil {
		return err
	}
	s.pending = &pendingRequest{dir: dir}
	o, err := dumpOptions(ct, pid, dir)
	if err != nil {
		return err
	}
	if ct.Pages != nil {
		o.Ps = s.pages.option()
	}
	if err := configure(o, images, ct.Lazy); err != nil {
		return err
	}
	s.pending.first, err = s.request(rpc.CriuReqType_DUMP, o)
	return err
}

// dumpOptions returns the options of every dump.
func dumpOptions(ct runtime.Checkpoint, pid int, images *os.File) (*rpc.CriuOpts, error) {
	o, err := commonOptions(ct, images, "dump.log")
	if err == nil && o.CgroupYard == nil {
		o.CgroupYard, err = mountedHierarchies(ct)
	}
	if err != nil {
		return nil, err
	}
	o.Root = new(ct.Root)
	o.Pid = new(int32(pid))
	o.LeaveRunning = new(true)
	o.FreezeCgroup = new(ct.Freezer)
	o.TcpSkipInFlight = new(true)
	for _, b := range ct.Binds {
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: new(b.Path), Val: new(b.Path)})
	}
	for _, path := range ct.Masked {
		o.ExtMnt = append(o.ExtMnt, &rpc.ExtMountMap{Key: new(path), Val: new("/dev/null")})
	}
	return o, nil
}

// startDump returns a session for a dump, and the namespace settings that CRIU will not save itself, if any.
func (c *Criu) startDump(images string, pid int) (*session, *nsSettings, error) {
	s, err := c.startFor(images, job{in: pid})
	if err != nil || !s.entered {
		return s, nil, err
	}
	if own := readNSSettings(pid); own != nil {
		return s, own, nil
	}
	s.close() // the namespaces have gained objects since CRIU started
	s, err = c.startFor(images, job{})
	return s, nil, err
}
