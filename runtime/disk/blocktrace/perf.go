package blocktrace

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	ringSize  = 512 << 10 // bytes for each CPU: about 8,000 events
	maxRecord = 256       // bytes; a record has about 64
	rawOffset = 8 + 4     // a sample starts with its header and the length of the tracepoint's data
)

// Tracepoint holds the ID of a tracepoint of the block layer and the offsets of its fields, which depend on the kernel.
type Tracepoint struct {
	ID        int
	Device    int // 4 bytes; see KernelNumber
	Sector    int // 8 bytes
	Sectors   int // 4 bytes
	Operation int // the string rwbs
}

// KernelNumber returns a device number as the kernel stores it, with 20 bits for the minor number.
func KernelNumber(device uint64) uint32 { return unix.Major(device)<<20 | unix.Minor(device) }

// Supported returns why this kernel cannot report where a block device is written, or nil if it can.
func Supported() error {
	tp, err := FindTracepoint("block_rq_complete")
	if err != nil {
		return err
	}
	r, err := openRing(tp, 0, filter(0))
	if err == nil {
		r.close()
	}
	return err
}

// FindTracepoint describes a tracepoint of the block layer. It uses a private mount of tracefs, because hosts need not
// have one.
func FindTracepoint(name string) (tp Tracepoint, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("failed to find the tracepoint %s: %w", name, err)
		}
	}()
	context, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return tp, err
	}
	defer unix.Close(context)
	if err := unix.FsconfigCreate(context); err != nil {
		return tp, err
	}
	mount, err := unix.Fsmount(context, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return tp, err
	}
	defer unix.Close(mount)
	fd, err := unix.Openat(mount, "events/block/"+name+"/format", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return tp, err
	}
	f := os.NewFile(uintptr(fd), "format")
	defer f.Close()
	format, err := io.ReadAll(f)
	if err != nil {
		return tp, err
	}
	for pattern, to := range map[string]*int{
		`ID: (\d+)`: &tp.ID, ` sector;\s+offset:(\d+);\s+size:8;`: &tp.Sector,
		` nr_sector;\s+offset:(\d+);\s+size:4;`: &tp.Sectors, ` dev;\s+offset:(\d+);\s+size:4;`: &tp.Device,
		` rwbs\[\w+\];\s+offset:(\d+);`: &tp.Operation,
	} {
		match := regexp.MustCompile(pattern).FindSubmatch(format)
		if match == nil {
			return tp, errors.New("its format is unknown")
		}
		*to, _ = strconv.Atoi(string(match[1])) // the pattern matches only digits
	}
	return tp, nil
}

// filter selects the requests that change the device.
func filter(device uint64) string {
	return fmt.Sprintf(`dev == %d && nr_sector > 0 && !(rwbs ~ "R*")`, KernelNumber(device))
}

// trace is the tracepoint of one device, opened on every CPU.
type trace struct {
	Tracepoint
	rings   []*ring
	drain   func()
	quit    int // eventfd
	stopped chan struct{}
}

func startTrace(name string, device uint64, drain func()) (*trace, error) {
	tp, err := FindTracepoint(name)
	if err != nil {
		return nil, err
	}
	cpus, err := possibleCPUs()
	if err != nil {
		return nil, err
	}
	t := &trace{Tracepoint: tp, drain: drain, stopped: make(chan struct{})}
	if t.quit, err = unix.Eventfd(0, unix.EFD_CLOEXEC); err != nil {
		return nil, err
	}
	for cpu := range cpus {
		r, err := openRing(tp, cpu, filter(device))
		if errors.Is(err, unix.ENODEV) { // the CPU is offline; if it comes online, the counters show the missing events
			continue
		}
		if err != nil {
			t.close()
			return nil, err
		}
		t.rings = append(t.rings, r)
	}
	return t, nil
}

func possibleCPUs() (int, error) {
	b, err := os.ReadFile("/sys/devices/system/cpu/possible")
	if err != nil {
		return 0, err
	}
	list := strings.TrimSpace(string(b))
	last, err := strconv.Atoi(list[strings.LastIndexAny(list, "-,")+1:])
	return last + 1, err
}

// run calls drain whenever a buffer is a quarter full, until stop is called.
func (t *trace) run() {
	fds := []unix.PollFd{{Fd: int32(t.quit), Events: unix.POLLIN}}
	for _, r := range t.rings {
		fds = append(fds, unix.PollFd{Fd: int32(r.fd), Events: unix.POLLIN})
	}
	go func() {
		defer close(t.stopped)
		for {
			// After an error the buffers may overflow, which Changes reports.
			_, err := unix.Poll(fds, -1)
			failed := err != nil && !errors.Is(err, unix.EINTR)
			if failed || fds[0].Revents != 0 {
				return
			}
			t.drain()
		}
	}()
}

func (t *trace) stop() {
	_, _ = unix.Write(t.quit, binary.NativeEndian.AppendUint64(nil, 1)) // cannot fail on an open eventfd
	<-t.stopped
	go t.close() // the kernel waits for an RCU grace period, tens of milliseconds
}

func (t *trace) close() {
	unix.Close(t.quit)
	for _, r := range t.rings {
		r.close()
	}
}

// read passes the buffered events to visit. It returns false if events may have been lost.
func (t *trace) read(visit func(sector, sectors int64, isDiscard bool)) (complete bool) {
	complete = true
	for _, r := range t.rings {
		complete = r.read(func(raw []byte) {
			sector := binary.NativeEndian.Uint64(raw[t.Sector:])
			sectors := binary.NativeEndian.Uint32(raw[t.Sectors:])
			visit(int64(sector), int64(sectors), raw[t.Operation] == 'D')
		}) && complete
	}
	return complete
}

// ring is the buffer of one CPU, as described in perf_event_open(2) under "MMAP layout".
type ring struct {
	fd     int
	memory []byte
}

func openRing(tp Tracepoint, cpu int, filter string) (*ring, error) {
	attr := unix.PerfEventAttr{
		Type: unix.PERF_TYPE_TRACEPOINT, Config: uint64(tp.ID), Sample: 1, Sample_type: unix.PERF_SAMPLE_RAW,
		Bits: unix.PerfBitDisabled | unix.PerfBitWatermark, Wakeup: ringSize / 4,
	}
	attr.Size = uint32(unsafe.Sizeof(attr))
	fd, err := unix.PerfEventOpen(&attr, -1, cpu, -1, unix.PERF_FLAG_FD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("perf_event_open: %w", err)
	}
	r := &ring{fd: fd}
	r.memory, err = unix.Mmap(fd, 0, os.Getpagesize()+ringSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err == nil {
		text := append([]byte(filter), 0)
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.PERF_EVENT_IOC_SET_FILTER,
			uintptr(unsafe.Pointer(&text[0]))); errno != 0 {
			err = errno
		}
	}
	if err == nil {
		err = unix.IoctlSetInt(fd, unix.PERF_EVENT_IOC_ENABLE, 0)
	}
	if err != nil {
		r.close()
		return nil, fmt.Errorf("failed to enable a tracepoint of the block layer: %w", err)
	}
	return r, nil
}

func (r *ring) read(visit func(raw []byte)) (complete bool) {
	page := (*unix.PerfEventMmapPage)(unsafe.Pointer(&r.memory[0]))
	data := r.memory[os.Getpagesize():]
	tail := page.Data_tail
	head := atomic.LoadUint64(&page.Data_head)
	complete = true
	var record [maxRecord]byte
	for at := tail; at < head; {
		n := copy(record[:], data[at%ringSize:])
		copy(record[n:], data) // a record may wrap around
		if binary.NativeEndian.Uint32(record[:]) == unix.PERF_RECORD_SAMPLE {
			visit(record[rawOffset:])
		} else {
			complete = false
		}
		at += uint64(binary.NativeEndian.Uint16(record[6:]))
	}
	atomic.StoreUint64(&page.Data_tail, head)
	// The kernel reports a loss only with the next event that fits, which may never come.
	return complete && atomic.LoadUint64(&page.Data_head)-tail < ringSize-maxRecord
}

func (r *ring) close() {
	if r.memory != nil {
		_ = unix.Munmap(r.memory)
	}
	unix.Close(r.fd)
}
