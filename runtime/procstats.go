package runtime

// ProcFSType is the type of the file system that package procview serves.
const ProcFSType = "fuse.vzcluster"

// ProcStats holds the limits and usage of a container that its /proc shows.
type ProcStats struct {
	CPUs      string    // allowed CPUs, such as "0-3,8"
	CPUTimes  []CPUTime // one per allowed CPU
	RAM, Swap Memory
	Parts     map[string]int64 // bytes of RAM, by the field names of /proc/meminfo
	Disks     []DiskIO         // only disks that the container has used
}

// CPUTime is the time, in microseconds, that a container has used a CPU since it arrived on this host.
type CPUTime struct {
	CPU          int
	User, System int64
}

// Memory is a limit and its usage in bytes. Size is -1 if only the host's memory limits it.
type Memory struct{ Size, Used int64 }

// DiskIO counts the I/O of a container on one disk since it arrived on this host.
type DiskIO struct {
	Device        string // major:minor
	Read, Written int64  // bytes
	Reads, Writes int64  // operations
}

// Tasks counts the processes and threads of a container.
type Tasks struct {
	Running int // on a CPU, or waiting for one
	Blocked int // usually on disk I/O
	All     int
}
