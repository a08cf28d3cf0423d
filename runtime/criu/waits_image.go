package criu

import (
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/vzcluster/vzcluster/runtime/atomicfile"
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

// restartWaits makes the threads of a checkpoint continue the waits that the dump interrupted. It changes nothing on
// other architectures than x86-64.
func restartWaits(images string) error {
	files, err := filepath.Glob(filepath.Join(images, "core-*.img"))
	if err != nil {
		return err
	}
	recorded, err := loadWaits(images)
	if err != nil {
		return err
	}
	for _, file := range files {
		var tid int
		_, _ = fmt.Sscanf(filepath.Base(file), "core-%d.img", &tid) // no wait is recorded for 0
		b, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("failed to read a thread image: %w", err)
		}
		if fixed, ok := withWait(b, recorded[tid]); ok {
			// The file may be the only copy of a suspended container's memory.
			if err := atomicfile.WriteFileNoSync(file, fixed, 0o644); err != nil {
				return fmt.Errorf("failed to edit a thread image: %w", err)
			}
		}
	}
	return nil
}

// withWait returns the image of a thread that continues its wait, and whether the dump interrupted one.
func withWait(image []byte, recorded recordedWait) (out []byte, interrupted bool) {
	if len(image) < imageHead || len(image) > maxCoreImg || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != coreMagic {
		return nil, false
	}
	if signalled(image[imageHead:]) {
		return nil, false
	}
	message := within(image[imageHead:], coreX86, func(thread []byte) []byte {
		return within(thread, x86Registers, func(registers []byte) []byte {
			fixed := rewindSyscall(registers, recorded)
			interrupted = fixed != nil
			return fixed
		})
	})
	if !interrupted {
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
