package sysinfo

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// Registers that survive calls. The program needs ancestor and depth first, and then limit and used.
const (
	result   = asm.R6 // the address of totalram in the caller's struct sysinfo
	cgroup   = asm.R7 // a struct mem_cgroup, which begins with its cgroup_subsys_state
	ancestor = asm.R8
	depth    = asm.R9
	limit    = asm.R8
	used     = asm.R9
)

// Stack slots. The first six are a copy of the members of struct sysinfo, which count bytes on a 64-bit kernel.
const (
	totalRAM = -56 + 8*iota
	freeRAM
	sharedRAM
	bufferRAM
	totalSwap
	freeSwap
	scratch
)

// maxDepth is how far below its container's cgroup a process may be. A deeper one sees the host's values.
const maxDepth = 32

// builder writes instructions for the running kernel, and collects what that kernel lacks.
type builder struct {
	types *btf.Spec
	err   error
}

// programSpec returns the program for the containers below the memory cgroup that has the inode number parent.
func programSpec(parent uint64) (*ebpf.ProgramSpec, error) {
	types, err := btf.LoadKernelSpec()
	if err != nil {
		return nil, err
	}
	function := "__x64_sys_sysinfo"
	argument := "di"
	if runtime.GOARCH == "arm64" {
		function = "__arm64_sys_sysinfo"
		argument = "orig_x0"
	}

	b := &builder{types: types}
	instructions := slices.Concat(
		b.findResult(argument),
		b.findContainer(parent),
		readResult(),
		b.correctRAM(),
		b.correctSwap(),
		writeResult(),
		asm.Instructions{asm.Mov.Imm(asm.R0, 0).WithSymbol("exit"), asm.Return()},
	)
	return &ebpf.ProgramSpec{
		Name: "vzcluster", Type: ebpf.Tracing, AttachType: ebpf.AttachTraceFExit, AttachTo: function,
		Instructions: instructions,
		License:      "Dual BSD/GPL", // the kernel offers these helpers only to GPL-compatible programs
	}, b.err
}

// findResult exits unless the call has succeeded. The program therefore writes only where the kernel just has written.
func (b *builder) findResult(argument string) asm.Instructions {
	return slices.Concat(
		asm.Instructions{
			asm.LoadMem(asm.R0, asm.R1, 8, asm.DWord),
			asm.JNE.Imm(asm.R0, 0, "exit"),
			asm.LoadMem(result, asm.R1, 0, asm.DWord),
		},
		load(result, result, b.offset("pt_regs", argument)),
		asm.Instructions{asm.Add.Imm(result, int32(unsafe.Offsetof(unix.Sysinfo_t{}.Totalram)))},
	)
}

// findContainer goes up from the caller's memory cgroup to the child of parent. It exits for a process of the host.
func (b *builder) findContainer(parent uint64) asm.Instructions {
	return slices.Concat(
		asm.Instructions{asm.FnGetCurrentTask.Call()},
		load(ancestor, asm.R0, b.offset("task_struct", "cgroups")),
		load(ancestor, ancestor, b.offset("css_set", "subsys")+8*b.memoryController()),
		asm.Instructions{
			asm.Mov.Imm(depth, 0),
			asm.JGT.Imm(depth, maxDepth, "exit").WithSymbol("up"),
			asm.Add.Imm(depth, 1),
			asm.Mov.Reg(cgroup, ancestor),
		},
		load(ancestor, cgroup, b.offset("cgroup_subsys_state", "parent")),
		asm.Instructions{asm.JEq.Imm(ancestor, 0, "exit")},
		load(asm.R0, ancestor, b.offset("cgroup_subsys_state", "cgroup")),
		load(asm.R0, asm.R0, b.offset("cgroup", "kn")),
		load(asm.R0, asm.R0, b.offset("kernfs_node", "id")),
		asm.Instructions{asm.LoadImm(asm.R1, int64(parent), asm.DWord), asm.JNE.Reg(asm.R0, asm.R1, "up")},
	)
}

func readResult() asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R1, asm.RFP),
		asm.Add.Imm(asm.R1, totalRAM),
		asm.Mov.Imm(asm.R2, scratch-totalRAM),
		asm.Mov.Reg(asm.R3, result),
		asm.FnProbeReadUser.Call(),
		asm.JNE.Imm(asm.R0, 0, "exit"),
	}
}

// correctRAM exits for a container without a memory limit, whose /proc/meminfo is the host's too.
func (b *builder) correctRAM() asm.Instructions {
	const unlimited = 1 << 40 // pages
	return slices.Concat(
		b.counter(limit, "memory", "max"),
		b.counter(used, "memory", "usage"),
		asm.Instructions{
			asm.LoadImm(asm.R0, unlimited, asm.DWord),
			asm.JGT.Reg(limit, asm.R0, "exit"),
			asm.Mov.Imm(asm.R0, 0),
			asm.StoreMem(asm.RFP, sharedRAM, asm.R0, asm.DWord),
			asm.StoreMem(asm.RFP, bufferRAM, asm.R0, asm.DWord),
		},
		store("ram", totalRAM, freeRAM),
	)
}

func (b *builder) correctSwap() asm.Instructions {
	return slices.Concat(
		b.counter(limit, "swap", "max"),
		b.counter(used, "swap", "usage"),
		store("swap", totalSwap, freeSwap),
	)
}

func writeResult() asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R1, result),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, totalRAM),
		asm.Mov.Imm(asm.R3, scratch-totalRAM),
		asm.FnProbeWriteUser.Call(),
	}
}

// store converts limit and used to bytes, and sets total = min(total, limit) and free = total - min(used, total).
func store(name string, total, free int16) asm.Instructions {
	return asm.Instructions{
		asm.Mul.Imm(limit, int32(os.Getpagesize())),
		asm.Mul.Imm(used, int32(os.Getpagesize())),
		asm.LoadMem(asm.R0, asm.RFP, total, asm.DWord),
		asm.JLE.Reg(limit, asm.R0, "total "+name),
		asm.Mov.Reg(limit, asm.R0),
		asm.StoreMem(asm.RFP, total, limit, asm.DWord).WithSymbol("total " + name),
		asm.JLE.Reg(used, limit, "free "+name),
		asm.Mov.Reg(used, limit),
		asm.Sub.Reg(limit, used).WithSymbol("free " + name),
		asm.StoreMem(asm.RFP, free, limit, asm.DWord),
	}
}

// counter loads a member of one of the cgroup's page counters.
func (b *builder) counter(to asm.Register, name, member string) asm.Instructions {
	return load(to, cgroup, b.offset("mem_cgroup", name)+b.offset("page_counter", member))
}

// load reads 64 bits of kernel memory at base+offset, or exits.
func load(to, base asm.Register, offset int32) asm.Instructions {
	return asm.Instructions{
		asm.Mov.Reg(asm.R3, base),
		asm.Add.Imm(asm.R3, offset),
		asm.Mov.Reg(asm.R1, asm.RFP),
		asm.Add.Imm(asm.R1, scratch),
		asm.Mov.Imm(asm.R2, 8),
		asm.FnProbeReadKernel.Call(),
		asm.JNE.Imm(asm.R0, 0, "exit"),
		asm.LoadMem(to, asm.RFP, scratch, asm.DWord),
	}
}

func (b *builder) offset(structure, member string) int32 {
	offset, err := taskinfo.MemberOffset(b.types, structure, member)
	b.err = errors.Join(b.err, err)
	return offset
}

// memoryController returns the index of the memory controller, which depends on the kernel's configuration.
func (b *builder) memoryController() int32 {
	var ids *btf.Enum
	if b.types.TypeByName("cgroup_subsys_id", &ids) == nil {
		for _, id := range ids.Values {
			if id.Name == "memory_cgrp_id" {
				return int32(id.Value)
			}
		}
	}
	b.err = errors.Join(b.err, errors.New("the kernel has no memory controller"))
	return 0
}
