package runtime

// Facts holds the properties that two hosts must share for a live migration.
type Facts struct {
	Kernel  string   `json:"kernel"`          // the boot id; the hosts of a lab have the same one
	CRIU    int      `json:"criu"`            // 10000*major + 100*minor + patch; 0: it cannot be used
	Fault   string   `json:"fault,omitempty"` // why CRIU cannot be used
	CPU     CPUClass `json:"cpu"`
	Cgroups []string `json:"cgroups"` // the hierarchies, by their controllers; "" is version 2
	// Userfault reports whether userfaultfd is allowed in user namespaces, which post-copy migration needs.
	Userfault bool `json:"userfault,omitempty"`
	Time      bool `json:"time"` // the kernel has time namespaces
	// KernelLacks lists the features of newer kernels that this one does not have.
	KernelLacks []string `json:"kernel_lacks,omitempty"`
	// Devices and FileSystems list the kernel's drivers, including modules that load on demand. A device is "char
	// 10:229 fuse", or "char 5 /dev/tty" if the driver has a whole major number. Empty means unknown.
	Devices     []string `json:"devices"`
	FileSystems []string `json:"file_systems"`
}

// Capacity is the disk space and memory that a host has free or that a container needs.
type Capacity struct {
	Disk int64 `json:"disk"` // bytes
	RAM  int64 `json:"ram"`  // bytes
}

// Requirements describes what a container needs on the target of a migration.
type Requirements struct {
	Capacity
	Memory      Footprint `json:"memory,omitzero"`        // of a running container
	Saved       int64     `json:"saved,omitempty"`        // bytes of Disk that are snapshots and suspended memory
	Shared      int64     `json:"shared,omitempty"`       // bytes of Saved that are not needed if blocks are shared
	SavedCPU    *CPUClass `json:"saved_cpu,omitempty"`    // of its suspended memory
	KernelNeeds []string  `json:"kernel_needs,omitempty"` // of its running or suspended processes
	Identity    *Identity `json:"identity,omitempty"`     // of a running container
	Devices     []Device  `json:"devices,omitempty"`      // in its private layer, or open
	FileSystems []string  `json:"file_systems,omitempty"` // mounted in the container

	Volumes map[string]int64 `json:"-"` // bytes of Disk that are in each volume, by DirMount.Source
}

// Device is a device file of a container.
type Device struct {
	Path string   `json:"path"`
	Are  []string `json:"are"` // matching entries of Facts.Devices; the target needs one
}
