package cluster

// The kinds of task. A task is an operation that a container's host runs alone while the container is locked.
const (
	OpSnapshot     OperationKind = "snapshot"      // save the layer and volumes, and optionally the memory
	OpSwitch       OperationKind = "switch"        // restore a snapshot
	OpDropSnapshot OperationKind = "drop-snapshot" // delete a snapshot
	OpClone        OperationKind = "clone"         // copy the layer and volumes to a new container
	OpReinstall    OperationKind = "reinstall"     // reset the layer to the template
	OpMoveStorage  OperationKind = "storage-move"  // move the disks to another storage pool of the same host
	OpMount        OperationKind = "mount"         // give its processes volumes or host directories
	OpUnmount      OperationKind = "unmount"       // take them away
)

// OpClones makes several clones of a snapshot. The leader runs it, with steps of the kinds OpSnapshot and OpClone.
const OpClones OperationKind = "clones"

// Task holds the parameters of a local operation.
type Task struct {
	Snapshot string `json:"snapshot,omitempty"`    // snapshot name; clone: copy it instead of the current layer
	Text     string `json:"description,omitempty"` // snapshot: description
	Memory   bool   `json:"memory,omitempty"`      // snapshot, clone: include the memory
	// snapshot, backup: expected size; switch: growth of the disks; counts against the disk quota meanwhile
	Bytes    int64    `json:"bytes,omitempty"`
	Clone    int      `json:"clone,omitempty"`    // CTID of the new container
	Digest   string   `json:"digest,omitempty"`   // reinstall: digest of the template
	Template string   `json:"template,omitempty"` // reinstall: name of the template
	Keep     []string `json:"keep,omitempty"`     // reinstall: absolute paths to keep

	DiscardMemory bool `json:"discard_memory,omitempty"` // switch: use only the snapshot's disk

	Schedule string `json:"schedule,omitempty"` // snapshot, drop-snapshot: the schedule that began the task

	SkipVolumes []string `json:"skip_volumes,omitempty"` // switch: names of the snapshot's volumes not to restore
	// clone: the source of each new volume, by the source of the volume that it is a copy of
	Copies map[string]string `json:"copies,omitempty"`
	// clone: the CTID of the original, if the operation locks only the clone. With Digest, the layer is not copied.
	Source  int    `json:"source,omitempty" since:"3"`
	Expires Moment `json:"expires,omitempty" since:"3"` // snapshot: when it is deleted
	// snapshot for clones: the sources of the volumes that it holds even if the container only reads them
	Volumes []string `json:"volumes,omitempty" since:"3"`
	// clones of an existing snapshot: a temporary snapshot with the read-only volumes that it lacks
	VolumesFrom string `json:"volumes_from,omitempty" since:"3"`
	// mount, unmount: the mount points in the container
	Paths []string `json:"paths,omitempty" since:"3"`
	// clone with memory: the services to restart in it
	Restart []string `json:"restart,omitempty" since:"3"`
}
