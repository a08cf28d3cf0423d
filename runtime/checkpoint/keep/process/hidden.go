package process

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// hidden is the state of a process that only package taskinfo can read, and only the process itself can set.
type hidden struct {
	Keys        protectionKeys        `json:"keys,omitzero"`
	Sealed      []taskinfo.Range      `json:"sealed,omitempty"`
	Adjustments []taskinfo.Adjustment `json:"adjustments,omitempty"`
}

func (h hidden) validate() error {
	outOfRange := func(a taskinfo.Adjustment) bool {
		validSemaphore := 0 <= a.Semaphore && a.Semaphore <= math.MaxInt16
		validValue := -math.MaxInt16 <= a.Value && a.Value <= math.MaxInt16
		return !validSemaphore || !validValue
	}
	if slices.ContainsFunc(h.Adjustments, outOfRange) {
		return errors.New("an argument of semop is out of range")
	}
	return nil
}

// readHidden completes a process whose threads were read.
func (r *reader) readHidden(t *task, p *process) error {
	first, _ := r.checker.firstThread(t)
	init, _ := r.checker.firstThread(r.init())
	byTID := map[int]taskinfo.Thread{}
	for _, th := range r.checker.threads[t] {
		byTID[th.TID] = th
	}
	for i := range p.Threads {
		th := &p.Threads[i]
		seen := byTID[th.TID]
		if seen.SessionKeyring != init.SessionKeyring {
			th.Keyring = seen.SessionKeyring
		}
		th.Settings = slices.DeleteFunc(seen.Settings, func(name string) bool {
			return taskinfo.SettingNamed(name).OfProcess && th.TID != t.inner
		})
		th.Personality = uint32(seen.Personality)
		th.Directories = r.checker.directories[t][th.TID]
	}

	if r.depth(t) == 0 && first.Namespaces.PIDOfChildren != init.Namespaces.PIDOfChildren {
		if nested := r.initOfChildren(t); nested != nil {
			p.ChildrenBeside = nested.inner
		}
	}
	p.Adjustments = r.checker.adjustments[t]
	mappings, err := r.checker.info.Mappings(t.pid)
	for _, m := range mappings {
		if m.Sealed {
			p.Sealed = append(p.Sealed, m.Range)
		}
	}
	p.Keys = readProtectionKeys(first, mappings)
	return err
}

// apply must precede the settings of the threads, because MDWE restricts pkey_mprotect.
func (h hidden) apply(rs *remotes, t *task) error {
	if h.Keys.used() == 0 && len(h.Sealed)+len(h.Adjustments) == 0 {
		return nil
	}
	r, err := rs.of(t)
	if err == nil {
		err = r.become(credentials{})
	}
	if err != nil {
		return err
	}
	for _, a := range h.Adjustments {
		if err := adjust(r, a); err != nil {
			return fmt.Errorf("failed to restore SEM_UNDO for semaphore %d of set %d: %w", a.Semaphore, a.Set, err)
		}
	}
	if err := h.Keys.apply(r); err != nil {
		return fmt.Errorf("failed to restore its protection keys: %w", err)
	}
	for _, s := range h.Sealed {
		if _, err := r.Call(unix.SYS_MSEAL, uintptr(s.Start), uintptr(s.End-s.Start), 0); err != nil {
			return fmt.Errorf("failed to seal its memory with mseal, which needs Linux 6.10: %w", err)
		}
	}
	return nil
}

// adjust gives a process an adjustment with two operations that together leave the semaphore unchanged.
func adjust(r *remote, a taskinfo.Adjustment) error {
	const semUndo = 0x1000
	type sembuf struct{ number, operation, flags int16 }
	ops := [2]sembuf{
		{int16(a.Semaphore), int16(a.Value), unix.IPC_NOWAIT},
		{int16(a.Semaphore), int16(-a.Value), unix.IPC_NOWAIT | semUndo},
	}
	call := func() error { return r.callWith(ptrace.Bytes(&ops), unix.SYS_SEMOP, uintptr(a.Set), r.Scratch(), 2) }
	err := call()
	if err == unix.EAGAIN || err == unix.ERANGE { // the value in between must be from 0 to SEMVMX
		ops[0], ops[1] = ops[1], ops[0]
		err = call()
	}
	return err
}

// speculation translates a line of /proc/PID/status to the argument of PR_SET_SPECULATION_CTRL; 0 is the default.
func speculation(words []string) int {
	switch strings.Join(words, " ") {
	case "thread mitigated", "conditional disabled":
		return unix.PR_SPEC_DISABLE
	case "thread force mitigated", "conditional force disabled":
		return unix.PR_SPEC_FORCE_DISABLE
	}
	return 0
}

// restoreInThread sets what a thread can only set for itself.
func (w *writer) restoreInThread(t *task, tid int, th thread) error {
	isRestricted := th.StoreBypass != 0 || th.IndirectBranch != 0
	hasSettings := len(th.Settings) > 0 || th.Directories != nil || th.Personality != 0
	if th.Keyring == 0 && !isRestricted && !hasSettings {
		return nil
	}
	if tid == t.pid {
		r, err := w.remotes.of(t)
		if err == nil {
			err = r.become(credentials{})
		}
		if err != nil {
			return err
		}
		return w.callInThread(r.Thread, th)
	}
	attached, err := ptrace.Attach(tid)
	if err == nil {
		err = w.callInThread(attached, th)
	}
	if err != nil {
		return err
	}
	return attached.Detach()
}

func (w *writer) callInThread(in *ptrace.Thread, th thread) error {
	for _, name := range th.Settings {
		call := taskinfo.SettingNamed(name).Call
		if _, err := in.Call(call[0], call[1:]...); err != nil {
			return fmt.Errorf("failed to set %s: %w", name, err)
		}
	}
	if th.Personality != 0 {
		if _, err := in.Call(unix.SYS_PERSONALITY, uintptr(th.Personality)); err != nil {
			return fmt.Errorf("failed to set its personality: %w", err)
		}
	}
	if th.Directories != nil {
		if err := th.Directories.apply(in); err != nil {
			return err
		}
	}
	for feature, value := range map[uintptr]int{
		unix.PR_SPEC_STORE_BYPASS: th.StoreBypass, unix.PR_SPEC_INDIRECT_BRANCH: th.IndirectBranch,
	} {
		if value == 0 {
			continue
		}
		// ENXIO and EPERM: this CPU needs no mitigation, or this host decides on it for all threads.
		_, err := in.Call(unix.SYS_PRCTL, unix.PR_SET_SPECULATION_CTRL, feature, uintptr(value))
		if err != nil && err != unix.ENXIO && err != unix.EPERM {
			return fmt.Errorf("failed to restrict speculative execution: %w", err)
		}
	}
	if th.Keyring == 0 {
		return nil
	}
	if err := w.joinKeyring(in, th.Keyring); err != nil {
		return fmt.Errorf("failed to join a session keyring: %w", err)
	}
	return nil
}

// joinKeyring gives the threads that shared a session keyring a new one. Otherwise all users of the container would
// share the keyring that they inherit from CRIU. A keyring can be joined by name only while its owner may search it.
func (w *writer) joinKeyring(in *ptrace.Thread, former int) error {
	const private, searchable = 0x3f030000, 0x3f0b0000 // see KEYCTL_SETPERM
	if err := in.Write(fmt.Appendf(nil, "_ses.%d\x00", former)); err != nil {
		return err
	}
	serial, err := in.Call(unix.SYS_KEYCTL, unix.KEYCTL_JOIN_SESSION_KEYRING, in.Scratch())
	if err != nil {
		return err
	}
	permissions := uintptr(searchable)
	if w.keyringUsers[former]--; w.keyringUsers[former] == 0 {
		permissions = private
	} else if w.searchable[serial] {
		return nil
	}
	w.searchable[serial] = true
	_, err = in.Call(unix.SYS_KEYCTL, unix.KEYCTL_SETPERM, serial, permissions)
	return err
}
