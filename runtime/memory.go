package runtime

// MemoryUse is the memory that is charged to a cgroup, in bytes.
type MemoryUse struct {
	Used  int64 // what the kernel cannot drop, including the cache that a guarantee protects
	Cache int64 // what it can drop
	// Refaulted counts what was read again after the kernel had dropped it. Reactivated is the part that it had
	// dropped only just before. Cgroup v1 has that only for the whole machine.
	Refaulted, Reactivated int64
	// LimitHits rises whenever a container reaches its own limit, or one of an inner cgroup.
	LimitHits int64
}

// HostMemory is the memory of all containers of a host together.
type HostMemory struct {
	MemoryUse
	// Available is how many more bytes they can use. Both the machine's memory and their common limit bound it.
	Available int64
	// OnMachine is the bound of the machine alone.
	OnMachine int64
}

// OOMKill is a process that the kernel has killed for lack of memory.
type OOMKill struct {
	Process string
	UID     uint32 // on the host
	ByHost  bool   // the host has run out of memory, and not a container
}

// Victim is the process that a container loses first for lack of memory. The zero value is none.
type Victim struct {
	PID    int
	Name   string
	IsInit bool
}

// Occupancy is the space that disks take on their host, in bytes.
type Occupancy struct {
	Used     int64
	Reserved int64 // allocated in advance, and not written yet
}

// DiskContents describes a disk image for the prediction of a copy.
type DiskContents struct {
	Used    int64 // bytes that its file system uses
	Changes ChangeMap
}

// Throttle slows the growth of a container's memory. The zero value does not.
type Throttle struct {
	// Memory is the number of bytes above which allocations wait. Only cgroup v2 can do that.
	Memory int64
	// MilliCPU is the CPU limit that cgroup v1 gets instead.
	MilliCPU int64
}
