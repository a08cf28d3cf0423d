package criu

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"github.com/checkpoint-restore/go-criu/v8/rpc"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// dump holds what the steps of one dump share.
type dump struct {
	session    *session
	steps      *runner[*dump]
	ct         runtime.Checkpoint
	init       int
	pids       []int // all processes, before CRIU has touched them
	images     string
	namespaces *nsSettings // nil if CRIU saves them
	ready      func()      // may be nil

	ownMounts   []string // as external resources
	tmpfs       *tmpfs.Saver
	tmpfsKeys   []string // external resources
	capture     process.Capture
	networks    *innernet.Set // may be nil
	layouts     proc.Layouts  // valid once the files are inspected
	inspectOnce sync.Once
	inspectErr  error
}

// Dump implements runtime.Checkpointer. An error includes the first error line of CRIU. The full log is dump.log in the
// images directory.
func (c *Criu) Dump(ct runtime.Checkpoint, pid int, images string, ready func()) (_ []runtime.StepTime, err error) {
	defer func() {
		unbind(images)
		err = cleanUpOnError(err, images)
	}()

	s, namespaces, err := c.startDump(images, pid)
	if err != nil {
		return nil, err
	}
	if ct.Pages != nil {
		s.pages.serve(ct.Pages.Serve)
	}

	d := &dump{session: s, ct: ct, init: pid, images: images, namespaces: namespaces, ready: ready}
	d.tmpfs = c.takeSaver(images)
	d.steps = newRunner(d, dumpSteps())
	err = d.run()
	err = d.end(err)
	return d.steps.times(), err
}

// run lets CRIU dump, and executes the steps at its notifications.
func (d *dump) run() (err error) {
	if d.pids, err = d.ct.PIDs(); err != nil {
		return err
	}
	if err := d.steps.reach(dumpStart); err != nil {
		return err
	}

	s := d.session
	if s.pending == nil { // Begin was not called
		if err := s.requestDump(d.ct, d.init, d.images); err != nil {
			return d.diagnose(err)
		}
	}
	if _, err := s.follow(rpc.CriuReqType_DUMP, s.pending.first, d.notified); err != nil {
		return d.diagnose(err)
	}
	return nil
}

// diagnose waits for a failed CRIU to exit. It adds the cause to err, and what has become of the processes.
func (d *dump) diagnose(err error) error {
	s := d.session
	// Check immediately: code that CRIU left in a process can kill it at any moment.
	damaged := s.criu.damaged(d.pids, d.ct.PIDs)
	err = withGuestIDs(withLogCause(err, filepath.Join(d.images, "dump.log")), d.pids)

	_ = d.inspectFiles() // close releases the pins that it makes
	s.close()
	if !s.killed() {
		return err
	}
	if damaged || s.criu.damagedSoon(d.pids, d.ct.PIDs) {
		return fmt.Errorf("%w: %w", runtime.ErrBroken, err)
	}
	return fmt.Errorf("%w: %w", runtime.ErrCutOff, err)
}

// withGuestIDs explains the process and thread IDs in an error of CRIU, which knows only those of the host.
func withGuestIDs(err error, pids []int) error {
	line, isFromLog := strings.CutPrefix(err.Error(), "criu: ")
	if !isFromLog {
		return err
	}
	line = line[:strings.LastIndex(line, " (")+1]
	numbers := strings.FieldsFunc(line, func(r rune) bool { return !unicode.IsDigit(r) })
	for _, number := range slices.Compact(numbers) {
		id, _ := strconv.Atoi(number)
		if slices.Contains(pids, proc.Status(id).Int("Tgid")) {
			err = fmt.Errorf("%w; %d is process %s in the container", err, id, proc.Guest(id))
		}
	}
	return err
}

// end releases what the dump holds. It takes the result of run, and returns that of the dump.
func (d *dump) end(err error) error {
	s := d.session
	_ = d.steps.wait() // after a failure of CRIU, steps may still write to the images directory
	s.criu.layouts.Delete(d.init)
	d.networks.Close()
	d.capture.Close()
	d.tmpfs.Close()
	s.files.Release()
	s.end(err)

	err = s.pages.end(err)
	if s.pages.broken { // the container's state is not the cause
		return err
	}
	if s.failed || d.steps.failed != nil {
		return markFailure(runtime.ErrDumpFailed, err)
	}
	return err
}

// Begin implements runtime.Checkpointer. It lets CRIU do its host checks, which come before it touches any process.
func (c *Criu) Begin(ct runtime.Checkpoint, pid int, images string) error {
	s, err := c.startFor(images, job{in: pid})
	if err != nil {
		return err
	}
	if pids, err := ct.PIDs(); err == nil {
		// The processes still change. Dump repeats the inspection, and reports errors.
		layouts, _ := readLayouts(pids)
		_ = s.files.Inspect(ct, pid, pids, layouts, false)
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
