package taskinfo

import (
	"fmt"

	"github.com/cilium/ebpf/asm"
)

// Thread is the state of one thread.
type Thread struct {
	TID            int      // in its own pid namespace
	Landlock       bool     // a Landlock domain restricts it
	SessionKeyring int      // serial number; 0 if it has none
	Settings       []string // names of the settings that it or its process has made
	Personality    int
	ExitSignal     int    // for its parent; only the first thread has one
	Keys           uint16 // bit N: its process has allocated protection key N. Key 0 is left out.
	ExecuteOnlyKey int    // the one of Keys that the kernel uses for mappings with only PROT_EXEC, or 0
	Frozen         bool   // by the freezer of cgroup v2
	// DiesWithThread means that it gets a signal when a thread of its parent ends, and that is not the first thread.
	DiesWithThread bool

	// These are addresses in the kernel. Threads that have the same address share the object. Zero means none.
	Directories, Descriptors, Memory, Adjustments uint64
	Namespaces                                    Namespaces
}

// Namespaces identifies those of a thread. Its user and PID namespaces are always those of its process.
type Namespaces struct{ Mount, Network, UTS, IPC, Cgroup, Time, TimeOfChildren, PIDOfChildren uint64 }

// threadRecord is what the iterator writes for a thread.
type threadRecord struct {
	TID, Landlock, Keyring uint64
	Words                  [wordCount]uint64
}

// The indexes of threadRecord.Words.
const (
	wordDirectories = iota
	wordDescriptors
	wordMemory
	wordAdjustments
	wordMountNS
	wordNetworkNS
	wordUTSNS
	wordIPCNS
	wordCgroupNS
	wordPIDOfChildrenNS
	wordPersonality
	wordExitSignal
	wordDeathSignal
	wordParentTID
	wordParentPID
	wordTaskFlags
	wordThreadFlags
	wordMemoryFlags
	wordDefaultFlags
	wordFrozen

	wordTimeNS // from here on, they depend on the architecture and the configuration of the kernel
	wordTimeOfChildrenNS
	wordSyscallWork
	wordRegisterSets
	wordKeys
	wordExecuteOnlyKey
	wordCoreCookie
	wordLDT
	wordAddressTags
	wordCount
)

// wordPaths has the members that lead from a task_struct to each word.
var wordPaths = [wordCount][]string{
	wordDirectories:      {"task_struct.fs"},
	wordDescriptors:      {"task_struct.files"},
	wordMemory:           {"task_struct.mm"},
	wordAdjustments:      {"task_struct.sysvsem.undo_list"},
	wordMountNS:          {"task_struct.nsproxy", "nsproxy.mnt_ns"},
	wordNetworkNS:        {"task_struct.nsproxy", "nsproxy.net_ns"},
	wordUTSNS:            {"task_struct.nsproxy", "nsproxy.uts_ns"},
	wordIPCNS:            {"task_struct.nsproxy", "nsproxy.ipc_ns"},
	wordCgroupNS:         {"task_struct.nsproxy", "nsproxy.cgroup_ns"},
	wordPIDOfChildrenNS:  {"task_struct.nsproxy", "nsproxy.pid_ns_for_children"},
	wordPersonality:      {"task_struct.personality"},
	wordExitSignal:       {"task_struct.exit_signal"},
	wordDeathSignal:      {"task_struct.pdeath_signal"},
	wordParentTID:        {"task_struct.real_parent", "task_struct.pid"},
	wordParentPID:        {"task_struct.real_parent", "task_struct.tgid"},
	wordTaskFlags:        {"task_struct.flags"},
	wordThreadFlags:      {"task_struct.thread_info.flags"},
	wordMemoryFlags:      {"task_struct.mm", "mm_struct.flags"},
	wordDefaultFlags:     {"task_struct.mm", "mm_struct.def_flags"},
	wordFrozen:           {"task_struct.cgroups", "css_set.dfl_cgrp", "cgroup.freezer.e_freeze"},
	wordTimeNS:           {"task_struct.nsproxy", "nsproxy.time_ns"},
	wordTimeOfChildrenNS: {"task_struct.nsproxy", "nsproxy.time_ns_for_children"},
	wordSyscallWork:      {"task_struct.thread_info.syscall_work"},
	wordRegisterSets:     {registerSets},
	wordKeys:             {"task_struct.mm", "mm_struct.context.pkey_allocation_map"},
	wordExecuteOnlyKey:   {"task_struct.mm", "mm_struct.context.execute_only_pkey"},
	wordCoreCookie:       {"task_struct.core_cookie"},
	wordLDT:              {"task_struct.mm", "mm_struct.context.ldt"},
	wordAddressTags:      {"task_struct.mm", "mm_struct.context.lam_cr3_mask"},
}

// registerSets names the sets of registers that a process may use. It lies too deep for the index of members.
const registerSets = "fpu.perm.__state_perm"

// copyWords returns the instructions that write threadRecord.Words. A word that this kernel does not have is zero.
func (m *memory) copyWords() (code asm.Instructions, err error) {
	for i, path := range wordPaths {
		code = append(code, asm.Mov.Reg(cursor, object))
		for _, member := range path {
			at := m.members[member]
			if at.size == 0 && i < wordTimeNS {
				return nil, fmt.Errorf("this kernel has no %s", member)
			}
			if member == registerSets {
				at.offset += m.fpuOffset()
			}
			code = append(code, read(word, int32(min(at.size/8, 8)), cursor, int32(at.offset/8))...)
			code = append(code, asm.LoadMem(cursor, asm.RFP, word, asm.DWord))
		}
		code = append(code, write(word, 8)...)
	}
	return code, nil
}

// fpuOffset returns the position of a thread's struct fpu, in bits. Since Linux 6.16 it follows the task_struct.
func (m *memory) fpuOffset() int {
	if inside := m.members["task_struct.thread.fpu"]; inside.size > 0 {
		return inside.offset
	}
	return m.members["task_struct"].size
}

// Threads returns the threads of a process, without those that are exiting.
func (r *Reader) Threads(pid int) (out []Thread, err error) {
	records, err := iterate[threadRecord](r.threads, target{pid: uint32(pid)})
	for _, rec := range records {
		w := &rec.Words
		if w[wordMemory] == 0 {
			continue
		}
		out = append(out, Thread{
			TID: int(rec.TID), Landlock: rec.Landlock != 0, SessionKeyring: int(rec.Keyring), Settings: r.settingsIn(w),
			Personality: int(w[wordPersonality]), ExitSignal: int(int32(w[wordExitSignal])),
			Keys: r.keysIn(w), ExecuteOnlyKey: max(0, int(int16(w[wordExecuteOnlyKey]))),
			DiesWithThread: w[wordDeathSignal] != 0 && w[wordParentTID] != w[wordParentPID],
			Directories:    w[wordDirectories], Descriptors: w[wordDescriptors], Memory: w[wordMemory],
			Adjustments: w[wordAdjustments], Frozen: w[wordFrozen] != 0,
			Namespaces: Namespaces{
				Mount: w[wordMountNS], Network: w[wordNetworkNS], UTS: w[wordUTSNS], IPC: w[wordIPCNS],
				Cgroup: w[wordCgroupNS], Time: w[wordTimeNS], TimeOfChildren: w[wordTimeOfChildrenNS],
				PIDOfChildren: w[wordPIDOfChildrenNS],
			},
		})
	}
	return out, err
}

// keysIn ignores a CPU without protection keys, on which a failed pkey_alloc leaves its key allocated.
func (r *Reader) keysIn(words *[wordCount]uint64) uint16 {
	if r.bits.key == 0 {
		return 0
	}
	return uint16(words[wordKeys]) &^ 1
}
