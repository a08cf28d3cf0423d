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

// coreMagic marks CRIU's files of threads, core-N.img: two magic numbers, a length, and one message.
const (
	coreMagic  = 0x55053847
	maxCoreImg = 1 << 20
)

// Fields on the way to a thread's registers on x86, and in them.
const (
	coreX86, x86Registers    = 2, 2
	regAX, regSyscall, regIP = 11, 16, 17
	regCS, regSP             = 18, 20
	codeSegment64            = 0x33 // regCS of a 64-bit process
	syscallLen               = 2    // bytes of the instruction
)

// waitAgain makes the threads of a checkpoint continue the waits that the dump interrupted.
// On other processors they are restored as CRIU does it.
func waitAgain(images string) error {
	files, err := filepath.Glob(filepath.Join(images, "core-*.img"))
	if err != nil {
		return err
	}
	noted, err := loadWaits(images)
	if err != nil {
		return err
	}
	for _, file := range files {
		var tid int
		_, _ = fmt.Sscanf(filepath.Base(file), "core-%d.img", &tid) // no wait is noted for 0
		b, err := os.ReadFile(file)
		if err != nil {
			return fmt.Errorf("read a thread of the checkpoint: %w", err)
		}
		if mended, ok := withWait(b, noted[tid]); ok {
			// The file may be the only copy of a suspended container's memory.
			if err := atomicfile.WriteFileNoSync(file, mended, 0o644); err != nil {
				return fmt.Errorf("change a thread of the checkpoint: %w", err)
			}
		}
	}
	return nil
}

// withWait returns the image of a thread that continues its wait, and whether the dump interrupted one.
func withWait(image []byte, noted notedWait) (out []byte, disturbed bool) {
	if len(image) < imageHead || len(image) > maxCoreImg || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != coreMagic {
		return nil, false
	}
	if signalled(image[imageHead:]) {
		return nil, false
	}
	message := within(image[imageHead:], coreX86, func(thread []byte) []byte {
		return within(thread, x86Registers, func(registers []byte) []byte {
			mended := beginAnew(registers, noted)
			disturbed = mended != nil
			return mended
		})
	})
	if !disturbed {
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

// within changes one message in another.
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

// beginAnew puts a thread before the system call that it was disturbed in; nil if it was in none.
func beginAnew(registers []byte, noted notedWait) (out []byte) {
	value := varints(registers)
	if value[regCS] != codeSegment64 || int64(value[regAX]) != -int64(unix.EINTR) {
		return nil
	}
	arguments := [6]protowire.Number{15, 14, 13, 8, 10, 9} // di, si, dx, r10, r8, r9
	s := syscallState{Call: value[regSyscall], SP: value[regSP], IP: value[regIP]}
	for i, register := range arguments {
		s.Args[i] = value[register]
	}
	s, ok := noted.reissue(s)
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
