package runtime

import (
	"context"
	"errors"
	"io"
	"os"
	"time"
)

// A snapshot is the directory SavedDir/SnapshotsDir/NAME in the directory of its container.
const (
	SavedDir     = "saved"
	SnapshotsDir = "snapshots"
)

// ImageSuffix ends the name of every disk image; see package entry.
const ImageSuffix = ".img"

// VolumeCopy is a disk image that holds, or is to hold, the files of a volume.
type VolumeCopy struct {
	Source  string // DirMount.Source of the volume
	Image   string // path of the copy
	Storage string // the storage pool of a new copy; empty: that of the original
}

// LayerWork is the directory in the image of a layer that is the work directory of its overlay.
const LayerWork = "work"

// VolumeData is the directory in the image of a volume that holds its files.
const VolumeData = "data"

// Standbys is the subdirectory of the containers' directory that holds the standby copies, one directory per CTID.
const Standbys = "standbys"

// The file systems on which disk images can share blocks.
const (
	XFS   = "XFS"
	Btrfs = "Btrfs"
)

// LocalPool is the name of the storage pool that keeps disks in the data directory.
const LocalPool = "local"

// MinDisk is the smallest limit of a disk image, in bytes.
const MinDisk = 16 << 20

// The device numbers of mounted disks.
const (
	LoopMajor = 7 // of an image file
	// FirstFrontMinor is the lowest minor number of a logical volume's front device; see package mapper. The kernel
	// gives the lowest free numbers to the devices of other programs.
	FirstFrontMinor = 1 << 15
)

// ErrDeviceTaken reports that another file system of this kernel has the requested device number.
var ErrDeviceTaken = errors.New("the device number is in use")

// ErrNotReserved reports that a disk image has the requested size, but not its reservation.
var ErrNotReserved = errors.New("its space is not reserved")

// DiskError is an error of the private layer or of a volume.
type DiskError struct {
	Volume string // DirMount.Source; empty: the private layer
	Err    error
}

// Shortfall holds the bytes of disk images that should be reserved and are not, by cause.
type Shortfall struct {
	Missing     int64 // they have no blocks
	Shared      int64 // they share their blocks with a copy or a snapshot
	CopyOnWrite int64 // their images lack the no-copy-on-write flag of btrfs
}

// Space is an amount of disk space.
type Space struct {
	Bytes int64
	Files int64 // inodes
}

// DiskUsage is the space that a disk image uses.
type DiskUsage struct {
	Space       // used by the files inside
	Own   int64 // bytes that the image takes on the host, reserved space included
}

// LayerSpace is the space of a mounted private layer, in bytes.
type LayerSpace struct {
	Used      int64
	Available int64 // what the container can still write
}

// DiskFault describes a mounted image whose writes fail or do not complete.
type DiskFault struct {
	Reason   string        // a clause about the host's disk
	ReadOnly bool          // the file system accepts no writes until it is mounted again
	Stalled  time.Duration // for how long no request has completed; 0: requests complete
}

// MountError reports an image that the kernel cannot attach or mount.
type MountError struct{ Err error }

// Error implements error.
func (e MountError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e MountError) Unwrap() error { return e.Err }

// ImageInfo describes a disk image.
type ImageInfo struct {
	Pool  string // the name of its storage pool
	Size  int64  // bytes
	Stamp string // changes when the image is mounted, resized or replaced
}

// Integrity says what other programs have done to an image.
type Integrity int

// The values of Integrity.
const (
	Intact     Integrity = iota // nothing
	Unproven                    // nothing is known, as after a power failure during a write
	Changed                     // a program has written to it
	RolledBack                  // it lacks writes that it had at its last Storage.Mark, as after a restore
	Diverged                    // a program has mounted it since, so it may be rolled back and have other writes
)

// StrayDisk is a disk that was found in a storage pool without an entry in the data directory.
type StrayDisk struct {
	Image    string // its new entry, which the finder must rename
	Pool     string
	IsVolume bool // otherwise it is a layer, or cannot be mounted
}

// Storage manages disk images, which each contain one file system. Private layers, volumes and snapshots are disk
// images. A limit of zero bytes means that the image has the largest size and reserves no space on the host.
//
// The path of an image is its entry in the data directory, which may be a link to a disk in a storage pool. Callers may
// rename the directories above an entry, and leave everything else to Storage. Methods return fs.ErrNotExist for an
// image that does not exist, unless they say that they create it. A pool that is not available causes another error.
type Storage interface {
	// In returns a Storage that puts new images into a storage pool; "" is LocalPool.
	In(pool string) Storage
	// Stat describes an image.
	Stat(image string) (ImageInfo, error)
	// Create creates an empty image, completely or not at all. It leaves an existing image unchanged.
	Create(image string, limit Space) error
	// CheckSpace returns an error that matches ENOSPC if an image has no reservation, and its storage pool is full. A
	// mount of that image would soon become read-only.
	CheckSpace(image string) error
	// CreateSparse creates a missing image in LocalPool without a reservation, even if that pool is nearly full.
	CreateSparse(image string, limit Space) error
	// Occupancy measures images and a directory tree together. A shared block counts once, and what is missing as 0.
	// After In(LocalPool), so does what lies in other pools.
	Occupancy(images []string, dir string) Occupancy
	// Available returns the bytes that images can still take in a directory, or in the pool given to In.
	Available(dir string) (int64, error)
	// WithSpace calls do again while it fails for lack of space, and the SpareSpace in the pool of an image gives way.
	// Available counts that space, and the methods that reserve space call WithSpace themselves.
	WithSpace(image string, do func() error) error
	// Mount mounts an image on dir. A minor number other than zero selects the loop device, and with it the st_dev of
	// the files. Mount returns ErrDeviceTaken if that device is in use or if the image is mounted from another one.
	Mount(image, dir string, minor uint32, limit Space) error
	// WithHeadroom calls do while the file system mounted on dir may use all of its blocks, also beyond its limit.
	WithHeadroom(dir string, do func() error) error
	// Unmount unmounts dir (idempotent). The loop device is released with the last mount of the image.
	Unmount(dir string) error
	// Device returns the minor number of the loop device that an image is attached to, or 0 if it has none.
	Device(image string) uint32
	// WatchWrites watches the images that are in use now, until stop is called (idempotent). Stop returns the longest
	// time for which one of them kept its requests waiting, as during a clone.
	WatchWrites(images ...string) (stop func() time.Duration)
	// DeviceFree reports whether the loop device with this minor number is unused.
	DeviceFree(minor uint32) bool
	// CheckResize returns an UnsupportedError if the image could not get a limit now. Live is as in Resize.
	CheckResize(image string, limit Space, live bool) error
	// Resize changes the limit. Live means that a container uses the image. A limit that cannot be applied is refused
	// with an UnsupportedError. After any error but ErrNotReserved, the file system has its former size.
	Resize(image string, limit Space, live bool) error
	// Unreserve returns to the host the space that an unused image has reserved and not written. A logical volume keeps
	// its space, and is read-only until its next use.
	Unreserve(image string) error
	// Open opens the root directory of an image. The image stays mounted until all files opened in it are closed.
	Open(image string) (*os.File, error)
	// Usage measures an image without mounting it.
	Usage(image string) (DiskUsage, error)
	// Read opens an image for copying while it may be in use. The contents of files below the excluded directories,
	// which are relative to the image's root, are not reported as changes. In a read-only storage pool,
	// Flush fails while the image is mounted.
	Read(image string, exclude ...string) (DiskReader, error)
	// ReadIdle opens an image that is not being written, without mounting it.
	ReadIdle(image string) (DiskReader, error)
	// Write opens an image for writing blocks, creates it if needed and sets its size in bytes. It waits a few seconds
	// for an image that is still mounted. After In, an image that lies in another pool is replaced with an empty one.
	Write(image string, size int64, limit Space) (RawImage, error)
	// Copy creates an image for a copy of a disk of this host, in the pool of that disk unless In has chosen one. It
	// returns the disk to read instead of from, also after an error. If the two images can share blocks without
	// breaking a reservation, that disk fills the copy itself; see Changes.Shared.
	Copy(from DiskReader, to string, use CopyUse) (DiskReader, RawImage, error)
	// Rename gives an image another name, durably. Unlike os.Rename, it keeps the image's ChangeMap valid, and
	// deletes the disk that had the name.
	Rename(from, to string) error
	// ChangeMap returns the map of an image, which may be in use. It returns the zero map if nothing is known.
	ChangeMap(image string) ChangeMap
	// Mark records how far the file system of an image has come. The image may be in use. It loses the mark when it is
	// renamed or replaced.
	Mark(image string) error
	// Unmark must precede the Write of an image that is to get the data of another one (idempotent).
	Unmark(image string) error
	// Verify compares an image with its mark and with its Seal. It neither mounts nor writes the image.
	Verify(image string) (Integrity, error)
	// Remove deletes an image (idempotent). If its pool is not available, the disk is deleted later.
	Remove(image string) error
	// RemoveAll is os.RemoveAll for a path that may be an image or contain images.
	RemoveAll(path string) error
}

// SpareSpace is data that gives way when a storage pool needs its space.
type SpareSpace interface {
	// Bytes returns how much of it lies in a pool.
	Bytes(pool string) int64
	// Reclaim deletes a part of what lies in a pool. It reports false if there is nothing that it may delete.
	Reclaim(pool string) bool
}

// CopyUse says what a copy of a disk image is made for.
type CopyUse struct {
	Limit     Space // that the copy will get as the disk of a container; zero if it is that of the original
	Temporary bool  // it is deleted after it has been read
}

// DiskReader is a disk image that is read while its file system may be written.
type DiskReader interface {
	// ReadAt needs a buffer, an offset and a length that are aligned to 4,096 bytes.
	io.ReaderAt
	// Size returns the size of the image in bytes.
	Size() int64
	// Flush writes the data that the file system has cached to the image.
	Flush() error
	// Changes returns what was written since the previous call. The first call reports everything.
	Changes() (Changes, error)
	io.Closer
}

// ExtentReader is a DiskReader that reads many small parts faster together than one by one.
type ExtentReader interface {
	// ReadExtents fills a buffer with the extents, one after the other. It needs the same alignment as ReadAt.
	ReadExtents(to []byte, extents Extents) error
}

// IdleOpener is a DiskReader that can open the other images of its host; see Storage.ReadIdle.
type IdleOpener interface {
	ReadIdle(image string) (DiskReader, error)
}

// MappedReader is a DiskReader whose image has a ChangeMap.
type MappedReader interface {
	// ChangeMap returns the map, or the zero map. It describes the data if the next call of Changes finds none.
	ChangeMap() ChangeMap
	// ResetChangeMap gives the image a map that has no tag in common with any copy.
	ResetChangeMap()
}

// CopyRecord keeps the ChangeMap of a RawImage. The image is sealed while nobody writes to it. A change of a sealed
// image makes its map the zero map.
type CopyRecord interface {
	// Map returns the map of a sealed image.
	Map() ChangeMap
	// Unseal must precede a write. It returns the map that the image had.
	Unseal() (ChangeMap, error)
	// Seal gives the image a map after the last write. It waits for no sync, and a mount continues that map.
	Seal(ChangeMap)
	// Save makes the image and its seal outlast the agent and a reboot. It does nothing unless the image is sealed.
	Save()
	// Forget drops the map after a failed write, also if the image is mounted.
	Forget()
}

// Unmounter is a DiskReader that keeps its file system mounted.
type Unmounter interface {
	// Unmount unmounts the file system and reports true, unless somebody else has it mounted. Changes goes on to report
	// all writes, but Flush does nothing until a later call has returned false.
	Unmount() (bool, error)
}

// Changes describes the writes to a DiskReader in some period.
type Changes struct {
	Extents Extents
	// All means that any byte may have changed. Extents then covers the data in use; the rest is zero or unused.
	All bool
	// Unused holds only free blocks: with All those that may not be zero, and otherwise those that were discarded.
	Unused Extents
	// Busy means that a write had not completed. A later call reports it.
	Busy bool
	// Shared means that the disk has already passed the changes to its copy, by sharing their blocks.
	Shared bool
}

// None reports whether the disk was idle for the whole period.
func (c Changes) None() bool { return len(c.Extents) == 0 && !c.All && !c.Busy }

// RawImage is a disk image that is open for writing blocks. It cannot be mounted until Release or Close is called.
// It may be a block device, so use Size and Resize instead of Stat and Truncate.
type RawImage struct {
	*os.File
	Release  func() error
	Reserved bool  // it must not share its blocks
	Size     int64 // bytes, when it was opened
	Resize   func(size int64) error
	// Data returns the parts outside of which the image reads as zeros. If it is nil, the file tells by SEEK_DATA.
	Data func() (Extents, error)
	// Blank marks a block device that was created just now, so that it has only what is written through this value.
	Blank bool
	// Beside creates another image in the same storage pool. It is nil in LocalPool.
	Beside func(image string, size int64) (RawImage, error)
	Record CopyRecord // may be nil
	// NeedSpace fails unless the storage pool can take more bytes of the image. It is nil if that need not be asked.
	NeedSpace func(bytes int64) error
}

// LayerCopy copies a private layer and volumes to other images of the same host, in passes.
type LayerCopy interface {
	// Pass copies what has changed since the previous pass. In the last pass the container must be frozen or stopped.
	Pass(ctx context.Context, last bool) error
	// Finish writes the copy to disk. It follows the last pass; the container may run again.
	Finish() error
	io.Closer
}

// Identity holds what determines the st_dev and st_ino of a container's files, apart from the blocks of its images.
type Identity struct {
	Kernel   string            `json:"kernel"`            // boot id of the kernel that the container runs on
	Template string            `json:"template"`          // identifies the numbering of the template's inodes
	Root     uint32            `json:"root"`              // minor device number of the root; the major number is 0
	Volumes  map[string]uint32 `json:"volumes,omitempty"` // minor device numbers, by DirMount.Source
	// Majors holds the major device numbers of the Volumes. They depend on the kind of storage pool and on the boot,
	// and cannot be chosen. It is nil if the identity was recorded when all volumes had loop devices.
	Majors map[string]uint32 `json:"majors,omitempty"`
	// Databases holds the result of VolumeDatabases. The other volumes may change their major numbers.
	Databases map[string]string `json:"databases,omitempty"`
	// Tmpfs holds the result of checkpoint.NeededMinors. Only the preflight sets it.
	Tmpfs []uint32 `json:"tmpfs,omitempty"`
	// Required makes a mount fail if it cannot have these numbers. Otherwise the mount takes other numbers.
	Required bool `json:"required,omitempty"`
}

// ForMigration returns the identity that the target of a live migration must provide, given the id of its kernel.
// It returns nil if the target shares the source's kernel, where the source still has the device numbers.
func (id *Identity) ForMigration(kernel string) *Identity {
	if id == nil || id.Kernel == kernel {
		return nil
	}
	required := *id
	required.Required = true
	return &required
}
