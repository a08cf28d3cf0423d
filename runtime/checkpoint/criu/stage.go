package criu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// The layout of a waiting CRIU's memory; see vz-stage.c in runtime/checkpoint/criu/patches.
const (
	stageEnv       = "VZ_STAGE=1"
	stageMagic     = "vzstage1"
	controlAddress = 0x4800_0000_0000 // the magic, a descriptor for each shared area, the number of runs, and the runs
	countAddress   = controlAddress + uint64(len(stageMagic)) + 4*(runtime.StageAreas-1)
	areaSize       = 1 << 40
	maxStagedRuns  = 1 << 22
)

func areaAddress(area int) uint64 { return controlAddress + uint64(area+1)*areaSize }

// stage implements runtime.Stage. It is not safe for concurrent use.
type stage struct {
	session *session
	ct      runtime.Checkpoint
	images  string
	size    int64
	floor   int64            // bytes that must stay available on the host
	written int              // bytes since the available memory was read
	fds     []int32          // in CRIU, by area minus one
	shared  map[int]*os.File // the memfds that are in use, by area
	used    bool
}

// Stage implements runtime.Stager.
func (c *Criu) Stage(ct runtime.Checkpoint, images string, limit int64) (runtime.Stage, error) {
	c.mu.Lock()
	s := c.ready[images]
	c.mu.Unlock()
	if s == nil {
		return nil, errors.New("failed to stage memory: no criu is waiting")
	}
	if _, err := s.version(); err != nil { // once CRIU answers, it has reserved the areas
		return nil, err
	}
	st := &stage{session: s, ct: ct, images: images, fds: s.stageDescriptors(), shared: map[int]*os.File{}}
	if st.fds != nil {
		available := c.availableMemory()
		st.size = stageSize(limit, available)
		st.floor = available / 8
	}
	return st, nil
}

// stageDescriptors returns CRIU's descriptors of the shared areas, or nil if it has no areas.
func (s *session) stageDescriptors() []int32 {
	head := make([]byte, countAddress-controlAddress)
	if s.transfer(unix.ProcessVMReadv, controlAddress, head) != nil || !strings.HasPrefix(string(head), stageMagic) {
		return nil
	}
	fds := make([]int32, runtime.StageAreas-1)
	_, _ = binary.Decode(head[len(stageMagic):], binary.NativeEndian, fds) // the sizes match
	return fds
}

// stageSize leaves memory for the page tables and for CRIU's own work, in the container and on the host.
func stageSize(limit, available int64) int64 {
	size := min(available/8*7, areaSize)
	if limit > 0 {
		size = min(size, limit-limit/32-16<<20)
	}
	return max(size, 0)
}

// availableMemory returns the bytes that containers can still use, or 0.
func (c *Criu) availableMemory() int64 {
	if c.HostMemory != nil {
		memory, _ := c.HostMemory()
		return memory.Available
	}
	available, _ := proc.Meminfo("MemAvailable")
	return available
}

// whileUnreaped calls f with CRIU's PID, which no other process can get meanwhile.
func (s *session) whileUnreaped(f func(pid int) error) error {
	s.reaping.RLock()
	defer s.reaping.RUnlock()
	if s.reaped {
		return errors.New("criu has exited")
	}
	return f(s.cmd.Process.Pid)
}

// transfer reads or writes CRIU's memory.
func (s *session) transfer(
	call func(int, []unix.Iovec, []unix.RemoteIovec, uint) (int, error), address uint64, data []byte,
) error {
	local := []unix.Iovec{{Base: &data[0]}}
	local[0].SetLen(len(data))
	return s.whileUnreaped(func(pid int) error {
		n, err := call(pid, local, []unix.RemoteIovec{{Base: uintptr(address), Len: len(data)}}, 0)
		if err == nil && n != len(data) {
			err = fmt.Errorf("copied only %d of %d bytes", n, len(data))
		}
		return err
	})
}

func (st *stage) Size() int64 { return st.size }

// recheckBytes is how much may be written between two readings of the host's available memory.
const recheckBytes = 32 << 20

// countWritten stops the growth of the stage when the host runs short of memory, because other migrations and
// containers take from it too.
func (st *stage) countWritten(bytes int) {
	st.written += bytes
	if st.written < recheckBytes {
		return
	}

	st.written = 0
	if st.session.criu.availableMemory() < st.floor {
		st.size = 0
	}
}

// memoryHierarchy returns the mount point of the cgroup hierarchy that limits memory.
func memoryHierarchy(ct runtime.Checkpoint) string {
	if checkpoint.Unified(ct) {
		return ct.Hierarchy()
	}
	return filepath.Join(filepath.Dir(ct.Hierarchy()), "memory")
}

// Charge moves CRIU, because the kernel charges a page to the process that maps it, not to the one that writes it.
func (st *stage) Charge(on bool) error {
	top := memoryHierarchy(st.ct)
	procs, err := proc.OwnCgroupProcs(top)
	if err == nil {
		if on {
			procs = filepath.Join(top, st.ct.Cgroup, "cgroup.procs")
			st.used = true
		}
		err = st.session.whileUnreaped(func(pid int) error { return os.WriteFile(procs, []byte(strconv.Itoa(pid)), 0) })
	}
	if err != nil {
		st.Close() // a CRIU inside the container's cgroup would freeze itself
		return fmt.Errorf("failed to move criu to another cgroup: %w", err)
	}
	if on {
		return st.session.criu.failpoint("criu.staging")
	}
	return nil
}

func inArea(area int, offset, length uint64) bool {
	if area < 0 || area >= runtime.StageAreas {
		return false
	}
	return length > 0 && offset < areaSize && length <= areaSize-offset
}

func (st *stage) Write(area int, offset uint64, data []byte) (err error) {
	if !inArea(area, offset, uint64(len(data))) {
		return fmt.Errorf("failed to stage memory: offset %#x is outside of area %d", offset, area)
	}
	st.countWritten(len(data))
	if area > 0 && st.shared[area] == nil {
		err = st.openShared(area)
	}
	if err == nil {
		err = st.session.transfer(unix.ProcessVMWritev, areaAddress(area)+offset, data)
	}
	if err != nil {
		return fmt.Errorf("failed to stage memory: %w", err)
	}
	return nil
}

// openShared prepares the memfd of an area. It must belong to a user of the container, or the next dump would fail.
func (st *stage) openShared(area int) error {
	return st.session.whileUnreaped(func(pid int) error {
		f, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/%d", pid, st.fds[area-1]), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		st.shared[area] = f
		if err := f.Truncate(areaSize); err != nil {
			return err
		}
		return f.Chown(int(st.ct.UID), int(st.ct.UID))
	})
}

func (st *stage) Discard(area int, offset, length uint64) error {
	const mode = unix.FALLOC_FL_PUNCH_HOLE | unix.FALLOC_FL_KEEP_SIZE
	if err := unix.Fallocate(int(st.shared[area].Fd()), mode, int64(offset), int64(length)); err != nil {
		return fmt.Errorf("failed to discard staged memory: %w", err)
	}
	return nil
}

// Offer writes the runs. They have no effect until Restore writes their number.
func (st *stage) Offer(runs []runtime.StagedRun) error {
	st.closeShared()
	if len(runs) == 0 {
		return nil
	}
	var b []byte
	for _, r := range runs {
		if !inArea(r.Area, r.Offset, r.Length) || len(runs) > maxStagedRuns {
			return errors.New("failed to offer staged memory: the runs do not fit the areas")
		}
		for _, v := range [...]uint64{uint64(r.Area), r.Owner, r.Address, r.Offset, r.Length, 0, 0} {
			b = binary.NativeEndian.AppendUint64(b, v)
		}
	}
	if err := st.session.transfer(unix.ProcessVMWritev, countAddress+8, b); err != nil {
		return fmt.Errorf("failed to offer staged memory: %w", err)
	}
	st.session.staged = len(runs)
	return nil
}

// useStaged makes the restore use the offered runs. Staged pages are charged to the container's own cgroup, so they
// would escape the memory limit of a cgroup inside it.
func (s *session) useStaged(innerMemoryLimit bool) error {
	if s.staged == 0 || innerMemoryLimit {
		return nil
	}
	if err := s.transfer(unix.ProcessVMWritev, countAddress,
		binary.NativeEndian.AppendUint64(nil, uint64(s.staged))); err != nil {
		return fmt.Errorf("failed to offer staged memory: %w", err)
	}
	return nil
}

func (st *stage) closeShared() {
	for _, f := range st.shared {
		f.Close()
	}
	clear(st.shared)
}

func (st *stage) Close() {
	st.closeShared()
	c := st.session.criu
	c.mu.Lock()
	waiting := st.used && c.ready[st.images] == st.session
	if waiting {
		delete(c.ready, st.images)
	}
	c.mu.Unlock()
	if waiting {
		st.session.close()
	}
}
