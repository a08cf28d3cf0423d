package criu

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"
)

// coreMagic marks CRIU's thread images, core-N.img: two magic numbers, a length, and one message.
const (
	coreMagic  = 0x55053847
	maxCoreImg = 1 << 20
)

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
	buf := make([]byte, maxCoreImg+1)
	for _, file := range files {
		var tid int
		_, _ = fmt.Sscanf(filepath.Base(file), "core-%d.img", &tid) // no wait is recorded for 0
		if err := restartWait(file, inside[tid], buf); err != nil {
			return fmt.Errorf("failed to edit the thread image %s: %w", file, err)
		}
	}
	return nil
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
	if len(image) < imageHead || len(image) > maxCoreImg || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != coreMagic {
		return nil, false
	}
	message := within(image[imageHead:], coreX86, func(thread []byte) []byte {
		return within(thread, x86Registers, func(registers []byte) []byte {
			fixed := rewindSyscall(registers, recorded)
			interrupted = fixed != nil
			return fixed
		})
	})
	if !interrupted || signalled(image[imageHead:]) {
		return nil, false
	}
	out = binary.LittleEndian.AppendUint32(slices.Clone(image[:8]), uint32(len(message)))
	return append(out, message...), true
}

// signalled reports whether an unblocked signal is pending for the thread. Its program may rely on EINTR then.
func signalled(core []byte) bool {
	// The process and the thread each have a mask and a queue.
	const task, taskMask, taskSignals, thread, threadMask, threadSignals = 3, 5, 10, 5, 6, 9
	var blocked, pending uint64
	for part, fields := range map[protowire.Number][2]protowire.Number{
		task: {taskMask, taskSignals}, thread: {threadMask, threadSignals},
	} {
		within(core, part, func(b []byte) []byte {
			blocked |= varints(b)[fields[0]]
			return within(b, fields[1], func(queue []byte) []byte {
				pending |= queuedSignals(queue)
				return queue
			})
		})
	}
	return pending&^blocked != 0
}

// queuedSignals returns the signals of a signal_queue_entry as a mask.
func queuedSignals(queue []byte) (mask uint64) {
	within(queue, 1, func(entry []byte) []byte {
		return within(entry, 1, func(siginfo []byte) []byte {
			if len(siginfo) >= 4 {
				mask |= 1 << (binary.LittleEndian.Uint32(siginfo) - 1)
			}
			return siginfo
		})
	})
	return mask
}

// varints returns the integer fields of a message.
func varints(message []byte) map[protowire.Number]uint64 {
	value := map[protowire.Number]uint64{}
	eachField(message, func(number protowire.Number, kind protowire.Type, _, v []byte) bool {
		if kind == protowire.VarintType {
			value[number], _ = protowire.ConsumeVarint(v)
		}
		return true
	})
	return value
}

// within returns a copy of a message with change applied to each embedded message in a field.
func within(b []byte, field protowire.Number, change func([]byte) []byte) (out []byte) {
	eachField(b, func(number protowire.Number, kind protowire.Type, whole, value []byte) bool {
		if number == field && kind == protowire.BytesType {
			inner, _ := protowire.ConsumeBytes(value)
			whole = protowire.AppendBytes(protowire.AppendTag(nil, number, kind), change(inner))
		}
		out = append(out, whole...)
		return true
	})
	return out
}

// rewindSyscall returns registers that repeat the interrupted system call, or nil if there was none.
func rewindSyscall(registers []byte, recorded recordedWait) (out []byte) {
	value := varints(registers)
	if value[regCS] != codeSegment64 || int64(value[regAX]) != -int64(unix.EINTR) {
		return nil
	}
	arguments := [6]protowire.Number{15, 14, 13, 8, 10, 9} // di, si, dx, r10, r8, r9
	s := syscallState{Call: value[regSyscall], SP: value[regSP], IP: value[regIP]}
	for i, register := range arguments {
		s.Args[i] = value[register]
	}
	s, ok := recorded.reissue(s)
	if !ok {
		return nil
	}
	for i, register := range arguments {
		value[register] = s.Args[i]
	}
	value[regAX], value[regIP] = s.Call, s.IP-syscallLen
	for number := range protowire.Number(29) {
		if v, ok := value[number]; ok {
			out = protowire.AppendVarint(protowire.AppendTag(out, number, protowire.VarintType), v)
		}
	}
	return out
}
