package runtime

// MemoryUse is the memory that is charged to a cgroup, in bytes.
type MemoryUse struct {
	Used  int64 // what the kernel cannot drop
	Cache int64 // what it can drop
}

// HostMemory is the memory of all containers of a host together.
type HostMemory struct {
	MemoryUse
	// Available is how many more bytes they can use. Both the machine's memory and their common limit bound it.
	Available int64
	// Refaults counts the pages that were read again after the kernel had dropped them.
	Refaults int64
	// OOMs rises whenever the kernel has to kill because of their common limit.
	OOMs int64
}

// Occupancy is the space that disks take on their host, in bytes.
type Occupancy struct {
	Used     int64
	Reserved int64 // allocated in advance, and not written yet
}

// Throttle slows the growth of a container's memory. The zero value does not.
type Throttle struct {
	// Memory is the number of bytes above which allocations wait. Only cgroup v2 can do that.
	Memory int64
	// MilliCPU is the CPU limit that cgroup v1 gets instead.
	MilliCPU int64
}

// MaxOOMLevel is the level of the containers that the OOM killer chooses first. Each level outweighs about a tenth of
// the host's memory.
const MaxOOMLevel = 8
