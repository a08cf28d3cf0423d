package waits

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// maxCoreImg bounds CRIU's thread images, core-N.img, in bytes.
const maxCoreImg = 1 << 20

// Field numbers of the x86 registers in a thread image.
const (
	coreX86, x86Registers    = 2, 2
	regAX, regSyscall, regIP = 11, 16, 17
	regCS, regSP             = 18, 20
	codeSegment64            = 0x33 // regCS of a 64-bit process
	syscallLen               = 2    // bytes of the instruction
)

// Save implements runtime.Waits. It changes nothing on other architectures than x86-64.
func (w *waits) Save(images string) error {
	files, err := filepath.Glob(filepath.Join(images, "core-*.img"))
	if err != nil {
		return err
	}
	inside := map[int]recordedWait{}
	for _, n := range w.recorded {
		inside[n.inner] = n
	}
	buffers := sync.Pool{New: func() any { return new([maxCoreImg + 1]byte) }}
	return proc.EachThread(len(files), func(i int) error {
		buf := buffers.Get().(*[maxCoreImg + 1]byte)
		defer buffers.Put(buf)
		file := files[i]
		var tid int
		_, _ = fmt.Sscanf(filepath.Base(file), "core-%d.img", &tid) // no wait is recorded for 0
		if err := restartWait(file, inside[tid], buf[:]); err != nil {
			return fmt.Errorf("failed to edit the thread image %s: %w", file, err)
		}
		return nil
	})
}

// restartWait edits a thread image in place, because ext4 would write a file to the disk that replaces another. The
// checkpoint is not in use yet.
func restartWait(file string, recorded recordedWait, buf []byte) error {
	fd, err := unix.Open(file, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), file) // unlike os.OpenFile, it does not try to poll the file
	defer f.Close()
	n, err := f.ReadAt(buf, 0)
	if err != nil && err != io.EOF {
		return err
	}
	fixed, ok := withWait(buf[:n], recorded)
	if !ok {
		return nil
	}
	if _, err := f.WriteAt(fixed, 0); err != nil {
		return err
	}
	return f.Truncate(int64(len(fixed)))
}

// withWait returns the image of a thread that continues its wait, and whether the dump interrupted one.
func withWait(image []byte, recorded recordedWait) (out []byte, interrupted bool) {
	core, ok := imagefile.Core.DecodeOne(image)
	if !ok || len(image) > maxCoreImg {
		return nil, false
	}
	message := core.Within(coreX86, func(thread imagefile.Message) imagefile.Message {
		return thread.Within(x86Registers, func(registers imagefile.Message) imagefile.Message {
			fixed := rewindSyscall(registers, recorded)
			interrupted = fixed != nil
			return fixed
		})
	})
	if !interrupted || signalled(core) {
		return nil, false
	}
	return imagefile.Core.Encode(message), true
}

// signalled reports whether an unblocked signal is pending for the thread. Its program may rely on EINTR then.
func signalled(core imagefile.Message) bool {
	// The process and the thread each have a mask and a queue.
	const taskCore, taskMask, taskSignals, threadCore, threadMask, threadSignals = 3, 5, 10, 5, 6, 9
	task := core.Bytes(taskCore)
	thread := core.Bytes(threadCore)
	pending := queuedSignals(task.Bytes(taskSignals)) | queuedSignals(thread.Bytes(threadSignals))
	return pending&^(task.Varint(taskMask)|thread.Varint(threadMask)) != 0
}

// queuedSignals returns the signals of a signal_queue_entry as a mask.
func queuedSignals(queue imagefile.Message) (mask uint64) {
	queue.Within(1, func(entry imagefile.Message) imagefile.Message {
		if siginfo := entry.Bytes(1); len(siginfo) >= 4 {
			mask |= 1 << (binary.LittleEndian.Uint32(siginfo) - 1)
		}
		return nil
	})
	return mask
}

// rewindSyscall returns registers that repeat the interrupted system call, or nil if there was none.
func rewindSyscall(registers imagefile.Message, recorded recordedWait) imagefile.Message {
	value := registers.Varint
	if value(regCS) != codeSegment64 || int64(value(regAX)) != -int64(unix.EINTR) {
		return nil
	}
	arguments := [6]imagefile.Field{15, 14, 13, 8, 10, 9} // di, si, dx, r10, r8, r9
	s := syscallState{Call: value(regSyscall), SP: value(regSP), IP: value(regIP)}
	for i, register := range arguments {
		s.Args[i] = value(register)
	}
	next, ok := recorded.reissue(s)
	if !ok {
		return nil
	}
	for i, register := range arguments {
		if next.Args[i] != s.Args[i] {
			registers = registers.WithVarint(register, next.Args[i])
		}
	}
	return registers.WithVarint(regAX, next.Call).WithVarint(regIP, s.IP-syscallLen)
}
