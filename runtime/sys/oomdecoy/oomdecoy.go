// Package oomdecoy makes the OOM killer wait for this process. A decoy is a stopped child that the kernel kills first.
// The kernel chooses no other victim until the decoy has exited, or for two seconds. Allocations wait meanwhile, and do
// not fail. A decoy exits only when it is replaced, or with this process.
//
// The one rule for callers: free memory whenever you are called, or say that you cannot.
package oomdecoy

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Name is the name of a decoy, also in the kernel's log.
const Name = "vz-oom-decoy"

const (
	// decoys is how many wait. The kernel takes the next one every two seconds while the first is being replaced.
	decoys = 3
	// A decoy has the highest score, and maps the same memory many times. The kernel counts each mapping, so the decoy
	// also outweighs processes of up to 256 MiB that have the highest score.
	weightBytes, weightMappings = 8 << 20, 32
	// kernelsTurn is how long there are no decoys after the caller could not free memory.
	kernelsTurn = time.Second
)

// Trap keeps decoys in a memory cgroup. They are chosen when any cgroup above it, or the machine, runs out of memory.
type Trap struct {
	// Enter moves a process into the cgroup, and Kills returns the number of OOM kills in it, or 0 on an error.
	Enter func(pid int) error
	Kills func() int64
	// Free is called while the kernel waits. It reports whether it has freed memory.
	Free func() bool

	killed wait.Bell
	decoys []*decoy
}

// Run keeps the decoys until ctx is done, or until it cannot start one.
func (t *Trap) Run(ctx context.Context) error {
	t.killed = wait.NewBell()
	defer t.endAll()
	handled := t.Kills()
	for ctx.Err() == nil {
		// The kernel counts a kill before it sends the signal, so the count below includes all of these decoys. One
		// that is killed later must stay until it is replaced, because the kernel takes the next when it exits.
		killed := t.killedDecoys()
		switch {
		case t.Kills() > handled: // it does not rise if another program has killed a decoy
			if !t.Free() {
				t.endAll()
				_ = wait.Sleep(ctx, kernelsTurn)
			}
			handled = max(handled+1, t.Kills())
		case len(t.decoys)-len(killed) < decoys: // one at a time, because that is slow on a busy host
			d, err := t.start()
			if err != nil {
				return fmt.Errorf("failed to start a decoy for the OOM killer: %w", err)
			}
			t.decoys = append(t.decoys, d)
		default:
			t.end(killed)
			select {
			case <-ctx.Done():
			case <-t.killed:
			}
		}
	}
	return nil
}

func (t *Trap) killedDecoys() []*decoy {
	return slices.DeleteFunc(slices.Clone(t.decoys), func(d *decoy) bool { return !d.killed.Load() })
}

// end lets killed decoys exit. Until then they hold back the next OOM kill.
func (t *Trap) end(killed []*decoy) {
	for _, d := range killed {
		d.end()
	}
	t.decoys = slices.DeleteFunc(t.decoys, func(d *decoy) bool { return slices.Contains(killed, d) })
}

func (t *Trap) endAll() {
	for _, d := range t.decoys {
		d.end()
	}
	t.decoys = nil
}

type decoy struct {
	process *os.Process
	killed  atomic.Bool
	release chan struct{}
	exited  chan error
}

func (d *decoy) end() {
	_ = d.process.Kill() // it may have been killed already
	close(d.release)
	<-d.exited
	_ = d.process.Release()
}

func (t *Trap) start() (*decoy, error) {
	d := &decoy{release: make(chan struct{}), exited: make(chan error, 1)}
	ready := make(chan struct{})
	held := func() {
		d.killed.Store(true)
		t.killed.Ring()
		<-d.release
	}
	go func() {
		d.exited <- ptrace.WithChild(func(child *ptrace.Thread, pid int) (err error) {
			if err := prepare(child); err != nil {
				return err
			}
			if d.process, err = os.FindProcess(pid); err != nil {
				return err
			}
			return child.HoldExit(func() { close(ready) }, held)
		})
	}()
	select {
	case err := <-d.exited:
		return nil, err
	case <-ready:
	}

	err := t.Enter(d.process.Pid)
	if err == nil {
		err = os.WriteFile(proc.Path(d.process.Pid, "oom_score_adj"), []byte("1000"), 0)
	}
	if err != nil {
		d.end()
		return nil, err
	}
	return d, nil
}

// prepare gives a decoy its name and its weight. The memory stays charged to the cgroup of this process.
func prepare(child *ptrace.Thread) error {
	if err := child.Write([]byte(Name + "\x00")); err != nil {
		return err
	}
	if _, err := child.Call(unix.SYS_PRCTL, unix.PR_SET_NAME, child.Scratch()); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	const flags = unix.MAP_SHARED | unix.MAP_ANONYMOUS | unix.MAP_LOCKED
	weight, err := child.Call(unix.SYS_MMAP, 0, weightBytes, unix.PROT_READ, flags)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	for range weightMappings - 1 {
		// An old size of 0 maps the same pages again.
		if _, err := child.Call(unix.SYS_MREMAP, weight, 0, weightBytes, unix.MREMAP_MAYMOVE); err != nil {
			return os.NewSyscallError("mremap", err)
		}
	}
	return nil
}
