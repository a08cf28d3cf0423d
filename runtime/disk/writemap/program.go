package writemap

import (
	"math/bits"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
)

// The array of a device has 64-bit words. After these, it has two words for each 64 regions: the bits that the program
// has set, and those that Take has returned since the last call of Saved.
const (
	wordQueued   = iota // sectors that the program has seen
	wordOverflow        // not zero after a write beyond the last region
	wordOffset          // wordQueued minus the device's own count, when no write is pending
	wordID              // see Bitmap.ID
	wordSkips           // how often the kernel had skipped the program when the bitmap began
	headerWords
)

// Registers that survive calls.
const (
	array = asm.R6
	first = asm.R7 // the next region to mark
	last  = asm.R8
	mask  = asm.R9 // at the start, the number of sectors
)

const (
	keySlot  = -4 // on the stack
	maxWords = 66 // that one write of at most 4 GiB touches
	atomicOr = 0x40
)

// instructions returns the program for the tracepoint block_bio_queue. It counts a write before it sets its bits.
func instructions(tp blocktrace.Tracepoint, devices *ebpf.Map) asm.Instructions {
	regionShift := int32(bits.TrailingZeros(runtime.RegionSize / blocktrace.SectorSize))
	all := slices.Concat(
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.R1, int16(tp.Operation), asm.Byte),
			asm.JEq.Imm(asm.R0, 'R', "exit"),
			asm.LoadMem(mask, asm.R1, int16(tp.Sectors), asm.Word),
			asm.JEq.Imm(mask, 0, "exit"),
			asm.LoadMem(first, asm.R1, int16(tp.Sector), asm.DWord),
			asm.Mov.Reg(last, first),
			asm.Add.Reg(last, mask),
			// A discard sets bits too, because an older copy may still use its blocks. The device counts it elsewhere.
			asm.JNE.Imm(asm.R0, 'D', "counted"),
			asm.Mov.Imm(mask, 0),
			asm.LoadMem(asm.R0, asm.R1, int16(tp.Device), asm.Word).WithSymbol("counted"),
			asm.LoadMapPtr(array, devices.FD()),
		},
		lookUp("exit"),
		asm.Instructions{asm.Mov.Reg(array, asm.R0), asm.Mov.Imm(asm.R0, wordQueued)},
		lookUp("exit"),
		asm.Instructions{
			asm.StoreXAdd(asm.R0, mask, asm.DWord),
			asm.Sub.Imm(last, 1),
			asm.RSh.Imm(last, regionShift),
			asm.RSh.Imm(first, regionShift),
		},
	)
	for range maxWords {
		all = slices.Concat(all,
			asm.Instructions{
				asm.Mov.Imm(mask, -1),
				asm.Mov.Reg(asm.R0, first),
				asm.And.Imm(asm.R0, 63),
				asm.LSh.Reg(mask, asm.R0),
				asm.Or.Imm(first, 63),
				asm.JGE.Reg(first, last, "last word"),
			},
			setBits(),
			asm.Instructions{asm.Add.Imm(first, 1)},
		)
	}
	return slices.Concat(all,
		asm.Instructions{
			asm.Ja.Label("overflow"),
			asm.Mov.Reg(asm.R1, first).WithSymbol("last word"),
			asm.Sub.Reg(asm.R1, last),
			asm.Mov.Imm(asm.R0, -1),
			asm.RSh.Reg(asm.R0, asm.R1),
			asm.And.Reg(mask, asm.R0),
		},
		setBits(),
		asm.Instructions{asm.Ja.Label("exit"), asm.Mov.Imm(asm.R0, wordOverflow).WithSymbol("overflow")},
		lookUp("exit"),
		asm.Instructions{
			asm.StoreImm(asm.R0, 0, 1, asm.Word),
			asm.Mov.Imm(asm.R0, 1).WithSymbol("exit"), // 0 would hide the event from other readers of the tracepoint
			asm.Return(),
		},
	)
}

// lookUp replaces the key in R0 with its value in the map in the register array, or jumps to a label.
func lookUp(missing string) asm.Instructions {
	return asm.Instructions{
		asm.StoreMem(asm.RFP, keySlot, asm.R0, asm.Word),
		asm.Mov.Reg(asm.R1, array),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, keySlot),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, missing),
	}
}

// setBits sets the bits of mask in the word that has the region first.
func setBits() asm.Instructions {
	or := asm.StoreXAdd(asm.R0, mask, asm.DWord)
	or.Constant = atomicOr
	return slices.Concat(
		asm.Instructions{
			asm.Mov.Reg(asm.R0, first),
			asm.RSh.Imm(asm.R0, 6),
			asm.LSh.Imm(asm.R0, 1),
			asm.Add.Imm(asm.R0, headerWords),
		},
		lookUp("overflow"),
		asm.Instructions{or},
	)
}
