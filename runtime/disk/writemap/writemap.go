// Package writemap has the kernel record which regions of block devices are written, also while no agent runs. One BPF
// program sets a bit for each region of a write that is submitted. The program and its bitmaps are pinned, so they last
// until the host shuts down. A bitmap is checked against the I/O counters of its device, and says so if it is
// incomplete.
//
// The one rule for callers: a bit says that a write was submitted, not that it has completed. Take therefore returns a
// region again until it has seen the device without pending writes.
package writemap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/sys/bpffs"
)

// Names of the pins. Change their number with the program or the layout of the arrays.
const (
	devicesPin = "writemap-2-devices"
	programPin = "writemap-2-program"
	linkPin    = "writemap-2-link" // created last
)

const maxDevices = 1 << 14

// Recorder is the program of one host. It is safe for concurrent use.
type Recorder struct {
	program *ebpf.Program
	devices *ebpf.Map  // the array of each device, by the kernel's device number
	changes sync.Mutex // orders the changes of devices
	waiting sync.WaitGroup
}

// Open attaches the program, or finds the one that an earlier call has pinned in a directory. It fails on a kernel
// that is locked down for confidentiality or has no tracepoints.
func Open(pins string) (*Recorder, error) {
	r := new(Recorder)
	err := bpffs.Mount(pins)
	if err == nil {
		_, err = os.Stat(filepath.Join(pins, linkPin))
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = attach(pins)
	}
	if err == nil {
		r.devices, err = ebpf.LoadPinnedMap(filepath.Join(pins, devicesPin), nil)
	}
	if err == nil {
		r.program, err = ebpf.LoadPinnedProgram(filepath.Join(pins, programPin), nil)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to attach a BPF program to the tracepoint block_bio_queue: %w", err)
	}
	return r, nil
}

func arraySpec(words int) *ebpf.MapSpec {
	return &ebpf.MapSpec{
		Name: "vz_writes", Type: ebpf.Array, KeySize: 4, ValueSize: 8, MaxEntries: uint32(words),
		Flags: unix.BPF_F_MMAPABLE | unix.BPF_F_INNER_MAP,
	}
}

// Supported returns why this kernel refuses the program, or nil.
func Supported() error {
	_, devices, program, err := load()
	if err != nil {
		return fmt.Errorf("failed to load a BPF program for the tracepoint block_bio_queue: %w", err)
	}
	return errors.Join(program.Close(), devices.Close())
}

func load() (tp blocktrace.Tracepoint, devices *ebpf.Map, program *ebpf.Program, err error) {
	if tp, err = blocktrace.FindTracepoint("block_bio_queue"); err != nil {
		return tp, nil, nil, err
	}
	devices, err = ebpf.NewMap(&ebpf.MapSpec{
		Name: "vz_devices", Type: ebpf.HashOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: maxDevices,
		Flags: unix.BPF_F_NO_PREALLOC, InnerMap: arraySpec(headerWords),
	})
	if err != nil {
		return tp, nil, nil, err
	}
	program, err = ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "vz_writemap", Type: ebpf.TracePoint, Instructions: instructions(tp, devices), License: "Dual BSD/GPL",
	})
	if err != nil {
		return tp, nil, nil, errors.Join(err, devices.Close())
	}
	return tp, devices, program, nil
}

func attach(pins string) error {
	tp, devices, program, err := load()
	if err != nil {
		return err
	}
	defer devices.Close()
	defer program.Close()

	// Package link would need a mounted tracefs. The program runs on all CPUs, although the event names one.
	attr := unix.PerfEventAttr{Type: unix.PERF_TYPE_TRACEPOINT, Config: uint64(tp.ID), Bits: unix.PerfBitDisabled}
	attr.Size = uint32(unsafe.Sizeof(attr))
	event, err := unix.PerfEventOpen(&attr, -1, 0, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return os.NewSyscallError("perf_event_open", err)
	}
	defer unix.Close(event)
	options := link.RawLinkOptions{Target: event, Program: program, Attach: ebpf.AttachPerfEvent}
	attached, err := link.AttachRawLink(options)
	if err != nil {
		return err
	}
	defer attached.Close()

	left, _ := fs.Glob(os.DirFS(pins), "writemap-*") // by a crash or another build; the pattern is valid
	for _, name := range left {
		_ = os.Remove(filepath.Join(pins, name)) // Pin reports one that stays
	}
	if err := devices.Pin(filepath.Join(pins, devicesPin)); err != nil {
		return err
	}
	if err := program.Pin(filepath.Join(pins, programPin)); err != nil {
		return err
	}
	return attached.Pin(filepath.Join(pins, linkPin))
}

// Close releases the descriptors. The program and its bitmaps stay.
func (r *Recorder) Close() error {
	r.waiting.Wait()
	return errors.Join(r.program.Close(), r.devices.Close())
}

// set gives a device another array, or none for nil. The kernel applies that at once, and then waits for an RCU grace
// period. Set does not, because it runs during the downtime of a migration.
func (r *Recorder) set(device uint64, to *ebpf.Map) error {
	r.changes.Lock()
	defer r.changes.Unlock()
	key := blocktrace.KernelNumber(device)
	current := func() (id ebpf.MapID) {
		_ = r.devices.Lookup(key, &id) // 0: it has none
		return id
	}
	former := current()
	to, err := to.Clone() // the caller may close it before the call has returned
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	r.waiting.Go(func() {
		defer to.Close()
		if to == nil {
			done <- r.devices.Delete(key)
		} else {
			done <- r.devices.Put(key, to)
		}
	})
	for current() == former {
		select {
		case err := <-done:
			return err
		case <-time.After(20 * time.Microsecond):
		}
	}
	return nil
}

// skips returns how often the kernel has not run the program, because another one was running on the CPU. Before
// Linux 6.7 it is always 0.
func (r *Recorder) skips() uint64 {
	info, err := r.program.Info()
	if err != nil {
		return 0
	}
	n, _ := info.RecursionMisses()
	return n
}
