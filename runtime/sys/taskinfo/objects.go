package taskinfo

import (
	"encoding/binary"
	"slices"
)

// BufferPieces visits the memory that holds the data of a struct sk_buff: its linear part, and then its pages. It
// returns the address of the first buffer that is chained to it, or 0.
func (v *View) BufferPieces(buffer uint64, visit func(address, size uint64)) (chain uint64) {
	o := v.Load("sk_buff", buffer)
	visit(o.Get("sk_buff.data"), o.Get("sk_buff.len")-o.Get("sk_buff.data_len"))
	shared := v.Load("skb_shared_info", o.Get("sk_buff.head")+o.Get("sk_buff.end"))
	const fragmentSize = 16 // skb_frag_t: a page, a length and an offset. Their names differ between versions.
	fragments := shared.Bytes("skb_shared_info.frags")
	used := min(len(fragments), fragmentSize*int(shared.Get("skb_shared_info.nr_frags")))
	for f := range slices.Chunk(fragments[:used], fragmentSize) {
		native := binary.NativeEndian
		visit(v.Contents(native.Uint64(f))+uint64(native.Uint32(f[12:])), uint64(native.Uint32(f[8:])))
	}
	return shared.Get("skb_shared_info.frag_list")
}

// PID returns the number that a struct pid has in the pid namespace of this process. It returns 0 for the address 0,
// and for a process that is not visible in that namespace.
func (v *View) PID(pid uint64) int {
	own := v.Follow(v.self(), "task_struct.thread_pid")
	level := v.Follow(own, "pid.level")
	if pid == 0 || v.Follow(pid, "pid.level") < level {
		return 0
	}
	entry := v.lastArray("pid", "numbers") + level*v.Size("upid")
	if v.Follow(pid+entry, "upid.ns") != v.Follow(own+entry, "upid.ns") {
		return 0
	}
	return int(v.Follow(pid+entry, "upid.nr"))
}

// Groups returns the supplementary groups of a struct cred, as an array of gid_t.
func (v *View) Groups(cred uint64) []byte {
	const maxGroups = 65536 // NGROUPS_MAX
	info := v.Follow(cred, "cred.group_info")
	groups := make([]byte, 4*min(v.Follow(info, "group_info.ngroups"), maxGroups))
	v.Copy(groups, info+v.lastArray("group_info", "gid"))
	return groups
}

// lastArray returns the offset of the array that ends a structure. Some kernels declare it without a length.
func (v *View) lastArray(structure, member string) uint64 {
	if name := structure + "." + member; v.Has(name) {
		return v.Offset(name)
	}
	return v.Size(structure)
}

// IsDumpable reports whether PR_GET_DUMPABLE would return 1 in the task at an address.
func (v *View) IsDumpable(task uint64) bool {
	if v.Has("task_exec_state.dumpable") {
		return v.Follow(task, "task_struct.exec_state", "task_exec_state.dumpable") == 1
	}
	const mask = 3 // MMF_DUMPABLE_MASK
	return v.Follow(task, "task_struct.mm", "mm_struct.flags")&mask == 1
}
