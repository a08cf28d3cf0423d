package cluster

import "time"

// The kinds of task. A task is an operation that a container's host runs alone while the container is locked.
const (
	OpSnapshot     OperationKind = "snapshot"      // save the layer, and optionally the memory
	OpSwitch       OperationKind = "switch"        // restore a snapshot
	OpDropSnapshot OperationKind = "drop-snapshot" // delete a snapshot
	OpClone        OperationKind = "clone"         // copy the layer to a new container on the same host
	OpReinstall    OperationKind = "reinstall"     // reset the layer to the template
	OpReplicate    OperationKind = "replicate"     // update a replica's layer from its original
)

func localKinds() []OperationKind {
	return []OperationKind{OpSnapshot, OpSwitch, OpDropSnapshot, OpClone, OpReinstall, OpReplicate}
}

// Local reports whether the operation is a task, which the container's host runs alone.
func (k OperationKind) Local() bool {
	for _, l := range localKinds() {
		if k == l {
			return true
		}
	}
	return false
}

// Task holds the parameters of a local operation.
type Task struct {
	Snapshot string   `json:"snapshot,omitempty"` // snapshot name; clone: copy it instead of the current layer
	Text     string   `json:"text,omitempty"`     // snapshot: description
	Memory   bool     `json:"memory,omitempty"`   // snapshot: include the memory
	Clone    int      `json:"clone,omitempty"`    // CTID of the new container
	Digest   string   `json:"digest,omitempty"`   // reinstall: digest of the template
	Template string   `json:"template,omitempty"` // reinstall: name of the template
	Keep     []string `json:"keep,omitempty"`     // reinstall: absolute paths to keep

	DiscardMemory bool `json:"discard_memory,omitempty"` // switch: use only the snapshot's disk
}

// Snapshot is a saved state of a container. It is stored next to the private layer and migrates with it.
type Snapshot struct {
	Name    string    `json:"name"`
	Text    string    `json:"text,omitempty"`
	Memory  bool      `json:"memory,omitempty"` // includes the memory
	Bytes   int64     `json:"bytes"`
	Digest  string    `json:"digest"` // of the layer's template
	Created time.Time `json:"created"`
}

// MaxSnapshots limits the snapshots of one container.
const MaxSnapshots = 64

// Snapshot returns the named snapshot, or nil.
func (c *Container) Snapshot(name string) *Snapshot {
	for i := range c.Snapshots {
		if c.Snapshots[i].Name == name {
			return &c.Snapshots[i]
		}
	}
	return nil
}

// InTrash reports whether the container was destroyed and can still be restored.
func (c *Container) InTrash() bool { return !c.Trashed.IsZero() }

// OnBoot selects what happens to a container when its host boots.
type OnBoot string

// The values of OnBoot.
const (
	BootAsBefore OnBoot = ""    // start it if it was running
	BootYes      OnBoot = "yes" // always start it
	BootNo       OnBoot = "no"  // never start it
)

// MaxBootOrder limits the absolute value of Container.BootOrder.
const MaxBootOrder = 1000

func checkBoot(c *Container) error {
	if c.OnBoot != BootAsBefore && c.OnBoot != BootYes && c.OnBoot != BootNo {
		return Refuse(ErrInvalid, "invalid onboot value %q; use yes, no or as-before", c.OnBoot)
	}
	if c.BootOrder < -MaxBootOrder || c.BootOrder > MaxBootOrder {
		return Refuse(ErrInvalid, "the boot order must be between -%d and %d, 0 is normal", MaxBootOrder, MaxBootOrder)
	}
	return nil
}
