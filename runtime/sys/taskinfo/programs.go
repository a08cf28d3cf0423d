package taskinfo

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"
)

// The programs are assembled here so that the build needs no BPF compiler. They read with bpf_probe_read_kernel, which
// yields zeros for a null pointer.

// Registers that survive a call of a helper.
const (
	seq    = asm.R6 // the iterator's output
	object = asm.R7 // the task or mapping
	cursor = asm.R8
	other  = asm.R9
)

// word is the place on the stack through which pointers are loaded.
const word = -8

// kernel looks up the layout of the running kernel's structures. It keeps the first error.
type kernel struct {
	spec *btf.Spec
	err  error
}

func (k *kernel) member(structure, name string) btf.Member {
	var s *btf.Struct
	if err := k.spec.TypeByName(structure, &s); err != nil {
		k.err = errors.Join(k.err, err)
		return btf.Member{}
	}
	m, ok := findMember(s.Members, name)
	if !ok {
		k.err = errors.Join(k.err, fmt.Errorf("struct %s has no member %s", structure, name))
	}
	return m
}

// findMember also searches anonymous structures and unions.
func findMember(members []btf.Member, name string) (btf.Member, bool) {
	for _, m := range members {
		if m.Name == name {
			return m, true
		}
		var inner []btf.Member
		switch t := btf.UnderlyingType(m.Type).(type) {
		case *btf.Struct:
			inner = t.Members
		case *btf.Union:
			inner = t.Members
		}
		if found, ok := findMember(inner, name); ok && m.Name == "" {
			found.Offset += m.Offset
			return found, true
		}
	}
	return btf.Member{}, false
}

func (k *kernel) offset(structure, name string) int32 {
	return int32(k.member(structure, name).Offset.Bytes())
}

// MemberOffset returns the position of a member in a kernel structure, in bytes.
func MemberOffset(types *btf.Spec, structure, name string) (int32, error) {
	k := kernel{spec: types}
	offset := k.offset(structure, name)
	return offset, k.err
}

// load links the parts behind a prologue that sets seq and object, and skips the last call, which has no object.
func (k *kernel) load(iterator string, objectOffset int16, parts ...asm.Instructions) (*ebpf.Program, error) {
	if k.err != nil {
		return nil, k.err
	}
	prologue := asm.Instructions{
		asm.LoadMem(object, asm.R1, objectOffset, asm.DWord),
		asm.JEq.Imm(object, 0, "exit"),
		asm.LoadMem(seq, asm.R1, 0, asm.DWord), // context->meta->seq
		asm.LoadMem(seq, seq, 0, asm.DWord),
	}
	epilogue := asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("exit"), asm.Return()}
	return ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "vzcluster", Type: ebpf.Tracing, AttachType: ebpf.AttachTraceIter, AttachTo: iterator,
		Instructions: slices.Concat(prologue, slices.Concat(parts...), epilogue),
		License:      "Dual BSD/GPL", // the kernel offers these helpers only to GPL-compatible programs
	})
}

// read copies size bytes, eight at most, from base+offset into the 64-bit stack slot at.
func read(at int16, size int32, base asm.Register, offset int32) asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R3, base),
		asm.Add.Imm(asm.R3, offset),
		asm.Mov.Imm(asm.R1, 0),
		asm.StoreMem(asm.RFP, at, asm.R1, asm.DWord),
		asm.Mov.Reg(asm.R1, asm.RFP),
		asm.Add.Imm(asm.R1, int32(at)),
		asm.Mov.Imm(asm.R2, size),
		asm.FnProbeReadKernel.Call(),
	}
}

// follow loads the pointer at base+offset into a register.
func follow(to, base asm.Register, offset int32) asm.Instructions {
	return append(read(word, 8, base, offset), asm.LoadMem(to, asm.RFP, word, asm.DWord))
}

// write appends size bytes from the stack to the output.
func write(at int16, size int32) asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R1, seq),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, int32(at)),
		asm.Mov.Imm(asm.R3, size),
		asm.FnSeqWrite.Call(),
	}
}

// threadsProgram writes a threadRecord for each thread. Landlock is the offset of the domain in cred->security, or
// negative if the kernel has no Landlock. Words writes the end of the record.
func (k *kernel) threadsProgram(landlock int32, words asm.Instructions) (*ebpf.Program, error) {
	var r threadRecord
	const size = int16(unsafe.Offsetof(r.Words))
	const record = word - size
	slot := func(offset uintptr) int16 { return record + int16(offset) }
	domain := read(slot(unsafe.Offsetof(r.Landlock)), 8, other, landlock)
	if landlock < 0 {
		domain = read(slot(unsafe.Offsetof(r.Landlock)), 0, other, 0)
	}
	const upidSize = 16
	return k.load("task", 8,
		// task->thread_pid->numbers[level].nr
		follow(cursor, object, k.offset("task_struct", "thread_pid")),
		read(word, 4, cursor, k.offset("pid", "level")),
		asm.Instructions{
			asm.LoadMem(other, asm.RFP, word, asm.Word), asm.Mul.Imm(other, upidSize), asm.Add.Reg(cursor, other),
		},
		read(slot(unsafe.Offsetof(r.TID)), 4, cursor, k.offset("pid", "numbers")),

		follow(cursor, object, k.offset("task_struct", "real_cred")),
		follow(other, cursor, k.offset("cred", "security")),
		domain,
		follow(other, cursor, k.offset("cred", "session_keyring")),
		read(slot(unsafe.Offsetof(r.Keyring)), 4, other, k.offset("key", "serial")),
		write(record, int32(size)),
		words,
	)
}

// Limits of the program that reads adjustments.
const (
	maxSets     = 1024     // for which one process has adjustments
	maxSetBytes = 16 << 10 // of the adjustments of one set
)

// loadUndo loads a program that writes, for each of a task's struct sem_undo whose set is in r.sizes, the id of the set
// and the adjustments. Beyond a limit it writes the id -1.
func (r *Reader) loadUndo(k *kernel) (err error) {
	const semmni = 32768
	r.sizes, err = ebpf.NewMap(&ebpf.MapSpec{
		Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: semmni, Flags: unix.BPF_F_NO_PREALLOC,
	})
	if err != nil {
		return err
	}
	buffer, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: maxSetBytes, MaxEntries: 1})
	if err != nil {
		return err
	}
	defer buffer.Close() // the program keeps it
	const head, count, id = word - 8, word - 16, word - 24
	link := k.offset("sem_undo", "list_proc")
	semadj := k.member("sem_undo", "semadj")
	values := asm.Instructions{asm.Mov.Reg(object, cursor), asm.Add.Imm(object, int32(semadj.Offset.Bytes())-link)}
	if _, isPointer := semadj.Type.(*btf.Pointer); isPointer { // before Linux 6.6
		values = append(values, follow(object, object, 0)...)
	}
	r.undo, err = k.load("task", 8,
		follow(cursor, object, k.offset("task_struct", "sysvsem")),
		asm.Instructions{
			asm.JEq.Imm(cursor, 0, "exit"),
			asm.Add.Imm(cursor, k.offset("sem_undo_list", "list_proc")),
			asm.StoreMem(asm.RFP, head, cursor, asm.DWord),
			asm.Mov.Imm(asm.R1, 0),
			asm.StoreMem(asm.RFP, count, asm.R1, asm.DWord),

			asm.LoadMem(asm.R1, asm.RFP, count, asm.DWord).WithSymbol("next"),
			asm.JGT.Imm(asm.R1, maxSets, "limit"),
			asm.Add.Imm(asm.R1, 1),
			asm.StoreMem(asm.RFP, count, asm.R1, asm.DWord),
		},
		follow(cursor, cursor, 0),
		asm.Instructions{
			asm.LoadMem(asm.R1, asm.RFP, head, asm.DWord),
			asm.JEq.Reg(cursor, asm.R1, "exit"),
		},
		read(id, 4, cursor, k.offset("sem_undo", "semid")-link),
		asm.Instructions{
			asm.LoadMapPtr(asm.R1, r.sizes.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, id),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "next"), // the set was removed
			asm.LoadMem(other, asm.R0, 0, asm.Word),
			asm.JGT.Imm(other, maxSetBytes, "limit"),
		},
		write(id, 4),
		values,
		asm.Instructions{
			asm.LoadMapValue(asm.R1, buffer.FD(), 0),
			asm.Mov.Reg(asm.R2, other),
			asm.Mov.Reg(asm.R3, object),
			asm.FnProbeReadKernel.Call(),
			asm.Mov.Reg(asm.R1, seq),
			asm.LoadMapValue(asm.R2, buffer.FD(), 0),
			asm.Mov.Reg(asm.R3, other),
			asm.FnSeqWrite.Call(),
			asm.Ja.Label("next"),

			asm.StoreImm(asm.RFP, id, -1, asm.Word).WithSymbol("limit"),
		},
		write(id, 4),
	)
	return err
}

// mappingsProgram writes a mappingRecord for each mapping that has one of the given flags.
func (k *kernel) mappingsProgram(anyOf uint64) (*ebpf.Program, error) {
	const start, end, flags = word - 16, word - 8, word
	return k.load("task_vma", 16,
		follow(other, object, k.offset("vm_area_struct", "vm_flags")), // it leaves them in word
		asm.Instructions{
			asm.LoadImm(asm.R1, int64(anyOf), asm.DWord), asm.And.Reg(other, asm.R1), asm.JEq.Imm(other, 0, "exit"),
		},
		read(start, 8, object, k.offset("vm_area_struct", "vm_start")),
		read(end, 8, object, k.offset("vm_area_struct", "vm_end")),
		write(start, flags+8-start),
	)
}
