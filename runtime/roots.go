package runtime

import (
	"context"
)

// Roots creates and removes container roots. A root is an overlay of the template and the container's private layer.
// Idmapped mounts apply the container's range of user ids, so that the ids on disk are not shifted.
type Roots interface {
	Identities
	// Create creates the directory of a container, without a layer (idempotent).
	Create(id int) error
	// Prepare does in advance the work of Mount that needs no layer.
	Prepare(spec Spec) error
	// Mount mounts the root, volumes and host directories, and returns the root's path (idempotent). It creates a layer
	// or a volume that does not exist. It fails if it cannot provide a required Spec.Identity.
	Mount(ctx context.Context, spec Spec, template string) (string, error)
	// MountForBoot is Mount for a container that is about to boot. With Spec.Nesting, it also moves the data
	// directories of container engines out of the overlay; see package nested.
	MountForBoot(ctx context.Context, spec Spec, template string) (string, error)
	// Personalize writes the boot ID and the files of package guest to a mounted root, and at the first start the
	// machine-id and the ssh host keys. It never follows a link out of the root.
	Personalize(spec Spec, root string) error
	// PersonalizeClone is the part of Personalize for a clone whose processes continue: the names, and the machine-id
	// and the ssh host keys if they are missing.
	PersonalizeClone(spec Spec, root string) error
	// Unmount unmounts the root and the layer, even if MountOnHost mounted them (idempotent).
	Unmount(id int) error
	// KeepMounts unmounts all other volumes and host directories next to a root (idempotent).
	KeepMounts(id int, keep []DirMount) error
	// Mounted reports whether the root is mounted.
	Mounted(id int) bool
	// MountOnHost mounts the root of a stopped container for users of the host, and returns the path (idempotent).
	// Given the name and image of a snapshot, it mounts that snapshot read-only. Mount fails until UnmountOnHost is
	// called.
	MountOnHost(spec Spec, template, snapshot, image string) (string, error)
	// UnmountOnHost undoes MountOnHost (idempotent). It refuses a mount that is in use.
	UnmountOnHost(id int, snapshot string) error
	// MountCopies mounts copies of a container's disks read-only, with its IDs. It returns the path of their root, and
	// the volumes lie beside that as beside the container's own. Call UnmountCopies afterwards, also after an error.
	MountCopies(spec Spec, template string, copies DiskCopies) (string, error)
	// UnmountCopies undoes MountCopies (idempotent). Unmount does that too.
	UnmountCopies(id int) error
	// Remove unmounts and deletes the container's directory with its layer and snapshots (idempotent).
	Remove(id int) error
	// MoveOut unmounts everything of a container and renames its directory. Renaming it back, to any CTID, makes it
	// usable again.
	MoveOut(id int, to string) error
}

// Layers copies and replaces private layers. A copy without memory leaves out the files that a boot deletes.
//
// The next layer is built beside the layer and then replaces it. It may bring next images for some of the volumes.
type Layers interface {
	// Layer mounts the layer, until Roots.Unmount, and returns the overlay's upper directory. It returns fs.ErrNotExist
	// for a container without a layer.
	Layer(id int) (string, error)
	// CopyLayer starts a copy of the layer and of volumes to new images. All copies get the state of one instant.
	// The copy of the layer has no Source.
	CopyLayer(spec Spec, to VolumeCopy, withMemory bool, volumes ...VolumeCopy) (LayerCopy, error)
	// CopyVolume copies a volume that no container writes to.
	CopyVolume(ctx context.Context, spec Spec, to VolumeCopy) error
	// CopyImage copies an image that is not being written, such as a snapshot's, into a storage pool, durably.
	CopyImage(ctx context.Context, from, to, pool string) error
	// ReadDisks opens the layer, which it creates if needed, and then the named volumes.
	ReadDisks(spec Spec, volumes []string, withMemory bool) ([]DiskReader, error)
	// WriteDisks opens the same images for writing, with the given sizes in bytes. It keeps what they contain.
	WriteDisks(spec Spec, volumes []string, sizes []int64) ([]RawImage, error)
	// NextLayer creates the next layer as a copy of an image, or empty if from is "". It returns the upper directory.
	// The given copies are copied to the next images of their volumes.
	NextLayer(ctx context.Context, spec Spec, from string, volumes ...VolumeCopy) (upper string, err error)
	// NextImage deletes the next layer and returns the name that its image must have.
	NextImage(id int) (string, error)
	// NextVolumeImage returns the name that the next image of a volume must have. Create the next layer's image first.
	NextVolumeImage(id int, source string) string
	// DropNextLayer deletes the next layer and its volumes (idempotent).
	DropNextLayer(id int) error
	// HasNextLayer reports whether the image of a next layer exists.
	HasNextLayer(id int) (bool, error)
	// ReserveLayer reserves the space of a layer and of the named volumes, which must be unmounted. With
	// spec.OnNextLayer, it releases their unwritten space and reserves that of the next images.
	ReserveLayer(spec Spec, volumes ...string) error
	// ExchangeLayer unmounts the root of a stopped container and replaces its layer with the next one. With
	// spec.OnNextLayer, the root is mounted from the next layer and stays so. A crash leaves one of the two layers.
	ExchangeLayer(spec Spec) error
	// ExchangeVolumes must follow ExchangeLayer. It replaces the volumes that have next images (idempotent).
	ExchangeVolumes(spec Spec) error
}

// Identities reads and reserves the device numbers of containers.
type Identities interface {
	// Identity returns the identity of a mounted root. Required is false only if this agent shares its kernel.
	Identity(spec Spec, template string) (Identity, error)
	// CheckIdentity returns why Mount could not provide an identity now. An empty template is not checked.
	CheckIdentity(id int, want Identity, template string) error
	// ReserveIdentity keeps the root's device number free while the container is not mounted, until it is removed.
	// It also tries to keep the minor numbers of tmpfs file systems.
	ReserveIdentity(id int, identity Identity, tmpfs ...uint32)
	// TmpfsDevices returns the provider of a container's other numbers.
	TmpfsDevices(spec Spec) TmpfsDevices
}
