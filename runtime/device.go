package runtime

// DevicesCgroup is where a container with nesting has its part of the devices hierarchy on a host with cgroup v1. runc
// starts no container without it. It is safe to delegate, because only the host's root can change its rules, and a
// child cgroup inherits them.
const DevicesCgroup = "/sys/fs/cgroup/devices"

// TUNDevice is the device file of the TUN driver. A container with nesting gets it if the host has it.
const TUNDevice = "/dev/net/tun"

// DeviceNode identifies a device of the host.
type DeviceNode struct {
	Block        bool
	Major, Minor uint32
}

// The limits of the cgroups below that of a container, in each hierarchy. They keep one container from taking all of
// the kernel's 65,535 memory cgroups. The kernel's memory for a cgroup also grows with its depth.
const (
	MaxCgroups     = 4096
	MaxCgroupDepth = 64
)
