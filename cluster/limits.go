package cluster

import (
	"strconv"
	"strings"
)

// Limits bound what a container may use. Zero means no limit, except CPUUnits (1024 by default) and RAM (must be set).
// The JSON has every limit, because an omitted one stands for its default in a request.
type Limits struct {
	RAM       int64      `json:"ram"`       // memory in bytes
	Swap      int64      `json:"swap"`      // bytes of swap in addition to ram
	SoftRAM   int64      `json:"ram_soft"`  // bytes above which memory is reclaimed
	MilliCPU  Millicores `json:"cpus"`      // CPU time
	CPUUnits  int64      `json:"cpuunits"`  // relative CPU weight; 1024 is normal
	CPUCount  int64      `json:"cpu_count"` // CPUs visible inside; 0: enough for cpus
	CPUMask   string     `json:"cpu_mask"`  // allowed CPUs, such as "0-3,8" or "all"; empty: the host chooses
	NUMANodes string     `json:"numa"`      // allowed NUMA nodes; empty: all
	PIDs      int64      `json:"pids"`      // processes and threads
	Disk      int64      `json:"disk"`      // bytes of the private layer that are reserved on the host
	Files     int64      `json:"inodes"`    // files in the private layer; 0: derived from disk

	SoftDisk      int64 `json:"disk_soft"`       // bytes above which an event is recorded
	SoftFiles     int64 `json:"inodes_soft"`     // files above which an event is recorded
	SoftOpenFiles int64 `json:"open_files_soft"` // open files above which an event is recorded
	SoftSockets   int64 `json:"sockets_soft"`    // sockets above which an event is recorded

	IOWeight    int64   `json:"io_weight"`    // from 1 to 1000; 100 is normal
	ReadRate    int64   `json:"read_rate"`    // bytes per second
	WriteRate   int64   `json:"write_rate"`   // bytes per second
	ReadIOPS    int64   `json:"read_iops"`    // operations per second
	WriteIOPS   int64   `json:"write_iops"`   // operations per second
	NetIn       BitRate `json:"net_in"`       // bits per second to the container
	NetOut      BitRate `json:"net_out"`      // bits per second from the container
	NetReserved BitRate `json:"net_reserved"` // bits per second that are reserved on the host
}

// AllCPUs as a mask lets a container see and use all CPUs of its host.
const AllCPUs = "all"

// Resources returns what these limits reserve on a host, not counting rules or volumes.
func (l Limits) Resources() Resources {
	cpu := int64(l.MilliCPU)
	return Resources{MilliCPU: cpu, RAM: l.RAM, Disk: l.DiskSpace(), Network: l.NetReserved, Containers: 1, Cores: cpu}
}

// The inodes of a private layer.
const (
	inodeSize        = 256     // bytes on the host
	bytesPerInode    = 8 << 10 // of Disk, unless Files is set
	minBytesPerInode = 1 << 10
)

// DiskSpace returns the bytes that a private layer with these limits counts on its host and in quotas: Disk, and the
// tables of the inodes beyond the usual number.
func (l Limits) DiskSpace() int64 {
	return min(l.Disk, maxLimit) + max(0, min(l.Files, MaxFiles)-l.Disk/bytesPerInode)*inodeSize
}

// VisibleCPUs returns how many CPUs the container sees. Zero means all CPUs, or those of its mask.
func (l Limits) VisibleCPUs() int64 {
	switch {
	case l.CPUMask != "":
		return 0
	case l.CPUCount > 0:
		return l.CPUCount
	}
	return int64(l.MilliCPU+999) / 1000
}

// Allowed ranges of limits.
const (
	MinRAM      = 4 << 20 // bytes; init does not fit in less
	MinCPUUnits = 2
	MaxCPUUnits = 262144
	MaxIOWeight = 1000
	MinPIDs     = 8
	MinFiles    = 1024
	MaxFiles    = 1 << 30
	MinNet      = 64_000  // bits per second
	MinDiskRate = 8 << 10 // bytes per second
	maxLimit    = 1 << 60
	MaxCPUCount = 8192
)

// Check returns ErrInvalid if the limits are invalid or inconsistent.
func (l Limits) Check() error {
	switch {
	case l.RAM < MinRAM:
		return Refuse(ErrInvalid, "%s of memory is too little for a container; give it at least %s", Bytes(l.RAM),
			Bytes(MinRAM))
	case l.Swap < 0:
		return Refuse(ErrInvalid, "swap cannot be negative; use 0 for no swap limit")
	case l.MilliCPU < 0:
		return Refuse(ErrInvalid, "the number of cpus cannot be negative; use 0 for no cpu limit")
	case l.Disk < 0:
		return Refuse(ErrInvalid, "the disk size cannot be negative; use 0 for no disk limit")
	case l.Files != 0 && l.Files < MinFiles:
		return Refuse(ErrInvalid, "a container needs at least %d inodes; use 0 for no limit", MinFiles)
	case l.Files > MaxFiles:
		return Refuse(ErrInvalid, "a container can have at most %d inodes", MaxFiles)
	case l.Disk > 0 && l.Files > l.Disk/minBytesPerInode:
		return Refuse(ErrInvalid, "a disk of %s can have at most %d inodes; lower --inodes or raise --disk",
			Bytes(l.Disk), l.Disk/minBytesPerInode)
	case l.CPUUnits < MinCPUUnits || l.CPUUnits > MaxCPUUnits:
		return Refuse(ErrInvalid, "cpu units must be between %d and %d, 1024 is normal", MinCPUUnits, MaxCPUUnits)
	case l.NetReserved < 0:
		return Refuse(ErrInvalid, "the reserved bandwidth cannot be negative; use 0 to reserve none")
	case l.SoftRAM < 0 || l.SoftRAM > l.RAM:
		return Refuse(ErrInvalid, "the soft memory limit must be between 0 and the limit, %s", Bytes(l.RAM))
	case min(l.SoftDisk, l.SoftFiles, l.SoftOpenFiles, l.SoftSockets) < 0:
		return Refuse(ErrInvalid, "a soft limit cannot be negative; use 0 for none")
	case l.Disk > 0 && l.SoftDisk > l.Disk:
		return Refuse(ErrInvalid, "the soft disk limit must be between 0 and the limit, %s", Bytes(l.Disk))
	case l.Files > 0 && l.SoftFiles > l.Files:
		return Refuse(ErrInvalid, "the soft inode limit must be between 0 and the limit, %d", l.Files)
	}
	if n := max(l.PIDs, l.ReadRate, l.WriteRate, l.ReadIOPS, l.WriteIOPS, int64(l.NetIn),
		int64(l.NetOut)); n > maxLimit {
		return Refuse(ErrInvalid, "a limit of %d is too large; use 0 for no limit", n)
	}
	if err := l.checkCPUs(); err != nil {
		return err
	}
	return l.checkRates()
}

func (l Limits) checkCPUs() error {
	switch {
	case l.CPUCount < 0 || l.CPUCount > MaxCPUCount:
		return Refuse(ErrInvalid, "invalid CPU count %d", l.CPUCount)
	case l.CPUMask != "" && l.CPUCount > 0:
		return Refuse(ErrInvalid, "cannot set both a CPU mask and a CPU count; choose one")
	case l.CPUMask != "" && l.CPUMask != AllCPUs && !isRangeList(l.CPUMask):
		return Refuse(ErrInvalid, "invalid CPU mask %q; use a value such as 0-3,8 or %s", l.CPUMask, AllCPUs)
	case l.NUMANodes != "" && !isRangeList(l.NUMANodes):
		return Refuse(ErrInvalid, "invalid NUMA node list %q; use a value such as 0 or 0-1", l.NUMANodes)
	case l.PIDs != 0 && l.PIDs < MinPIDs:
		return Refuse(ErrInvalid, "%d processes are too few for a container; give it at least %d, or 0 for no limit",
			l.PIDs, MinPIDs)
	}
	return nil
}

func (l Limits) checkRates() error {
	if l.IOWeight < 0 || l.IOWeight > MaxIOWeight { // 0 selects the default
		return Refuse(ErrInvalid, "the I/O weight must be between 1 and %d, 100 is normal", MaxIOWeight)
	}
	for what, n := range map[string]int64{"reading from": l.ReadRate, "writing to": l.WriteRate} {
		if n != 0 && n < MinDiskRate {
			return Refuse(ErrInvalid,
				"%s per second is too low a limit for %s the disk; use at least %s, or 0 for no limit", Bytes(n), what,
				Bytes(MinDiskRate))
		}
	}
	for what, n := range map[string]BitRate{"to": l.NetIn, "from": l.NetOut} {
		if n != 0 && n < MinNet {
			return Refuse(ErrInvalid,
				"%s is too low a limit for traffic %s a container; use at least %s, or 0 for no limit", n, what,
				BitRate(MinNet))
		}
	}
	if min(l.ReadIOPS, l.WriteIOPS) < 0 {
		return Refuse(ErrInvalid, "operations per second cannot be negative; use 0 for no limit")
	}
	return nil
}

// isRangeList reports whether text is a list of numbers and ranges, such as "0-3,8".
func isRangeList(text string) bool {
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		a, errA := strconv.ParseUint(from, 10, 16)
		b, errB := strconv.ParseUint(to, 10, 16)
		if errA != nil || errB != nil {
			return false
		}
		if a > b || b >= MaxCPUCount {
			return false
		}
	}
	return true
}
