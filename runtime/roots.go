package runtime

import (
	"context"
	"os"
)

// Roots creates and removes container roots. A root is an overlay of the template and the container's private layer.
// Idmapped mounts apply the container's range of user ids, so that the ids on disk are not shifted.
type Roots interface {
	Directories
	Layers
	Transfers
	Identities
	// Create creates the directory of a container, without a layer (idempotent).
	Create(id int) error
	// Prepare does in advance the work of Mount that needs no layer.
	Prepare(spec Spec) error
	// Mount mounts the root and the folders, and returns the root's path (idempotent). It creates a layer or a volume
	// that does not exist. It fails if it cannot provide a Spec.Identity that is required.
	Mount(ctx context.Context, spec Spec, template string) (string, error)
	// Personalize writes hostname, hosts and resolv.conf to a mounted root, and at the first start the machine-id and
	// the ssh host keys. It never follows a link out of the root.
	Personalize(spec Spec, root string) error
	// Unmount unmounts the root and the layer, also a root that is shown (idempotent).
	Unmount(id int) error
	// Mounted reports whether the root is mounted.
	Mounted(id int) bool
	// Show mounts the root of a container that does not run for users of its host, and returns the path (idempotent).
	// With the name and the image of a snapshot, it mounts that snapshot read-only. Mount fails until Hide is called.
	Show(spec Spec, template, snapshot, image string) (string, error)
	// Hide ends a Show (idempotent). It refuses a mount that is in use.
	Hide(id int, snapshot string) error
	// Remove unmounts and deletes the container's directory with its layer and snapshots (idempotent).
	Remove(id int) error
	// Volumes lists the volumes of this host.
	Volumes() ([]string, error)
	// VolumeUsage measures a volume.
	VolumeUsage(name string) (DiskUsage, error)
	// DropVolume takes a volume away at once. The returned function deletes its data.
	DropVolume(name string) (rest func() error, err error)
}

// Layers measures, resizes, copies and replaces private layers. Methods that only read return fs.ErrNotExist for a
// container without a layer.
type Layers interface {
	// Layer mounts the layer, until Unmount, and returns the overlay's upper directory.
	Layer(id int) (string, error)
	// Look opens the upper directory for reading. It leaves nothing mounted.
	Look(id int) (*os.File, error)
	// Usage measures the layer.
	Usage(id int) (DiskUsage, error)
	// Full returns ErrOwnDisk or ErrOwnFiles if the mounted layer, or the next one, has reached its limit.
	Full(id int) error
	// Limit changes the limit of a running container's layer.
	Limit(id int, limit Space) error
	// Resize gives the layer and the volumes their limits before a start from disk. It may change inode numbers.
	Resize(spec Spec) error
	// CopyLayer begins a copy of the layer to a new image. The copy has no regular files below the excluded directories
	// of the root.
	CopyLayer(spec Spec, to string, exclude []string) (LayerCopy, error)
	// NextImage deletes a container's next layer and returns the name of its image, which Exchange puts in place.
	NextImage(id int) (string, error)
	// Next creates the next layer as a copy of an image, or empty if from is "". It returns the upper directory.
	Next(ctx context.Context, spec Spec, from string) (upper string, err error)
	// DropNext deletes the next layer (idempotent).
	DropNext(id int) error
	// Exchange replaces the layer with the next one. A crash leaves one of the two. The root must not be mounted.
	Exchange(spec Spec) error
}

// Transfers gives access to the blocks of layers and volumes, to copy them to another host.
type Transfers interface {
	// ReadDisks opens the layer, which it creates if needed, and then the named volumes. The contents of files below
	// the excluded directories of the root are left out.
	ReadDisks(spec Spec, volumes, exclude []string) ([]Disk, error)
	// WriteDisks opens the same images for writing, with the given sizes in bytes. It keeps what they contain.
	WriteDisks(spec Spec, volumes []string, sizes []int64) ([]RawImage, error)
	// WriteNext opens the next layer for writing, with a size in bytes. It starts as a copy of the current layer.
	WriteNext(ctx context.Context, id int, size int64) (RawImage, error)
	// Park is Remove, except that it keeps the layer's image for a later Unpark by this process. It returns the bytes
	// that the layer and the named volumes take on the host.
	Park(id int, volumes []string) (int64, error)
	// Unpark makes the parked image the layer of a container that has none.
	Unpark(id int) error
	// DropParked deletes the parked image (idempotent).
	DropParked(id int) error
}

// Identities reads and reserves the device numbers of containers.
type Identities interface {
	// Identity returns the identity of a mounted root. Required is false only if this agent shares its kernel.
	Identity(spec Spec, template string) (Identity, error)
	// CheckIdentity returns why Mount could not provide an identity now. An empty template is not checked.
	CheckIdentity(want Identity, template string) error
	// ReserveIdentity keeps the root's device number free while the container is not mounted, until it is removed.
	ReserveIdentity(id int, identity Identity)
}
