// Package engine combines the adapters of one host to start, stop, checkpoint and restore containers. New returns one
// object per role. The package knows the adapters only through interfaces, and nothing of the cluster.
//
// The one rule for callers: calls for the same container must not overlap, except those of the Fencer.
package engine

import (
	"context"
	"errors"
	"fmt"
	"os"
	goruntime "runtime"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Config holds the adapters of a host.
type Config struct {
	Dir         string // contains one directory per container, named by its CTID
	Templates   runtime.Templates
	Roots       runtime.Roots
	Disks       Disks
	Stash       LayerStash
	Volumes     Volumes
	Network     runtime.Network
	Leases      runtime.Leases
	StandIns    runtime.StandIns
	Cgroups     runtime.Cgroups
	Guests      stall.Guests // nil: a freeze has no time limit
	OCI         runtime.OCI
	Checkpoints runtime.Checkpointer
	CPU         runtime.CPUClass
	KernelLacks []string // as in runtime.Facts
	OpenRoot    func(root string, uidBase uint32) (runtime.Inside, error)
	NewPrecopy  NewPrecopy
}

// NewPrecopy returns a copy into the directory images. It calls charge before it uses disk space, and fails with it.
type NewPrecopy func(images string, charge func(bytes int64) error) (runtime.Precopy, error)

// Disks reads, measures and resizes private layers. Methods that only read return fs.ErrNotExist for a container
// without a layer.
type Disks interface {
	// OpenLayer opens the overlay's upper directory for reading. It leaves nothing mounted.
	OpenLayer(id int) (*os.File, error)
	// DiskUsage measures the layer.
	DiskUsage(id int) (runtime.DiskUsage, error)
	// ClassifyDiskFull marks a disk-full error if the container has hit its own limit. Call it before cleaning up.
	ClassifyDiskFull(id int, err error) error
	// WithHeadroom calls do while the mounted layer may exceed its limit a little. The container must not run.
	WithHeadroom(id int, do func() error) error
	// CheckRemount returns why the root of a running container could not be mounted again.
	CheckRemount(id int) error
	// CheckSpace returns an error if a disk of the container would become read-only because its storage pool is full.
	CheckSpace(spec runtime.Spec) error
	// SetLimit changes the limit of a running container's layer.
	SetLimit(id int, limit runtime.Space) error
	// CheckResize returns why the layer or a volume could not get a new size.
	CheckResize(id int, c runtime.Change) error
	// Resize applies the limits of the layer and the volumes before a boot. It may change inode numbers.
	Resize(spec runtime.Spec) error
}

// LayerStash finds private layers and keeps those of containers that have left the host.
type LayerStash interface {
	// MissingLayer returns the path that the private layer lacks, or "" if the layer exists.
	MissingLayer(id int) (path string, err error)
	// RenameImage is runtime.Storage.Rename.
	RenameImage(from, to string) error
	// Stash removes a container's directory but keeps the layer's image and the snapshots for a later Unstash.
	Stash(id int, volumes []string) error
	// Unstash makes the stashed image the layer of a container that has none.
	Unstash(id int) error
	// DropStashed deletes the stashed image (idempotent).
	DropStashed(id int) error
	// RemoveImages is runtime.Storage.RemoveAll.
	RemoveImages(path string) error
}

// Volumes fills, measures, moves and deletes the volumes of a host. No method creates a volume.
type Volumes interface {
	// Seed gives the new volumes of a container that is about to boot the owner, mode and contents of the directories
	// that they cover in its mounted root. It does nothing for a volume that has been used.
	Seed(ctx context.Context, spec runtime.Spec, root string) error
	// SeedTogether is Seed for some mounts of a frozen container. After an error, all of their volumes are still new.
	SeedTogether(ctx context.Context, spec runtime.Spec, root string, paths []string) error
	// KeepCopies records that the processes have some mounts. Until then, a copy of SeedTogether may be made again.
	KeepCopies(mounts []runtime.DirMount) error
	// Resize applies the limit of a volume. With onlyInUse, it skips one that is not in use.
	Resize(m runtime.DirMount, onlyInUse bool) error
	// VolumeSize returns the bytes that the files of a volume take, or 0 if the host does not have it.
	VolumeSize(name string) (int64, error)
	// MissingVolume returns the path that a volume lacks, or "" if its data exists.
	MissingVolume(name string) (path string, err error)
	// MoveVolumeOut renames the directory of a volume.
	MoveVolumeOut(name, to string) error
	// DeleteVolume removes a volume at once. The returned function deletes its data.
	DropVolume(name string) (purge func() error, err error)
}

// Engine holds the roles of one host. It has no methods: pass each consumer the roles that it needs.
type Engine struct {
	Host         *Host
	Lifecycle    *Lifecycle
	Inspector    *Inspector
	Updater      *Updater
	Mounter      *Mounter
	Execer       *Execer
	Stats        *Stats
	RootFS       *RootFS
	Directories  *Directories
	Snapshots    *Snapshots
	Checkpointer *Checkpointer
	Suspender    *Suspender
	Cloner       *Cloner
	Sleeper      *Sleeper
	Preflight    *Preflight
	Migration    *Migration
	Fencer       *Fencer
}

// New connects the roles to the adapters and to each other. Call Host.Setup before starting a container.
func New(c Config) (e Engine) {
	dir := dataDir(c.Dir)
	machine := machine{cpu: c.CPU, kernelLacks: c.KernelLacks}
	waits := new(sync.Map)
	freezer := &sharedFreezer{Cgroups: c.Cgroups, guests: c.Guests, dir: dir}
	c.Cgroups = freezer
	e.Fencer = &Fencer{Disconnector: c.Leases, leases: c.Leases, network: c.Network, oci: c.OCI, freezer: freezer}
	guests := &guestReader{oci: c.OCI, disks: c.Disks}
	e.Inspector = &Inspector{
		dir: dir, oci: c.OCI, cgroups: freezer, roots: c.Roots, disks: c.Disks, network: c.Network, guests: guests,
	}
	e.Stats = &Stats{guests: guests, cgroups: c.Cgroups, network: c.Network}
	e.Snapshots = &Snapshots{dir: dir, roots: c.Roots}
	e.RootFS = &RootFS{
		templates: c.Templates, roots: c.Roots, disks: c.Disks, oci: c.OCI, openRoot: c.OpenRoot,
		inspector: e.Inspector,
	}
	identities := &identities{tmpfs: c.Checkpoints, dir: dir, templates: c.Templates, roots: c.Roots}
	scanner := &scanner{oci: c.OCI, cgroups: c.Cgroups, network: c.Network, criu: c.Checkpoints}
	sessions := session.NewManager(c.OCI, c.Cgroups, scanner.ExecProcesses)
	sessions.BeforeCommand = func(id, init, command int) {
		_ = oomScores(c.Cgroups, id, init).AddCommand(command) // Updater.ProtectInit tries again
	}
	e.Execer = &Execer{guests: guests, dir: dir, oci: c.OCI, cgroups: freezer, disks: c.Disks, sessions: sessions}
	e.Updater = &Updater{
		dir: dir, oci: c.OCI, cgroups: c.Cgroups, network: c.Network, disks: c.Disks, volumes: c.Volumes,
		rootFS: e.RootFS,
	}
	prover := &prover{
		dir: dir, oci: c.OCI, cgroups: freezer.Cgroups, network: c.Network, criu: c.Checkpoints, roots: c.Roots,
	}
	resources := &resources{
		oci: c.OCI, cgroups: c.Cgroups, network: c.Network, roots: c.Roots, sessions: sessions, waits: waits,
		stats: e.Stats, prover: prover,
	}
	e.Directories = &Directories{
		dir: dir, roots: c.Roots, layers: c.Stash, volumes: c.Volumes, network: c.Network, criu: c.Checkpoints,
		resources: resources,
	}
	e.Checkpointer = &Checkpointer{
		dir: dir, oci: c.OCI, cgroups: freezer, network: c.Network, criu: c.Checkpoints, inspector: e.Inspector,
		scanner: scanner, identities: identities, rootFS: e.RootFS, resources: resources, sessions: sessions,
		waits: waits, machine: machine, prover: prover,
	}
	e.Mounter = &Mounter{
		oci: c.OCI, cgroups: c.Cgroups, roots: c.Roots, volumes: c.Volumes, rootFS: e.RootFS,
		checkpointer: e.Checkpointer,
	}
	restorer := &restorer{
		oci: c.OCI, cgroups: c.Cgroups, network: c.Network, criu: c.Checkpoints, rootFS: e.RootFS,
		resources: resources, machine: machine, guests: c.Guests,
	}
	e.Suspender = &Suspender{
		dir: dir, disks: c.Disks, criu: c.Checkpoints, snapshots: e.Snapshots, rootFS: e.RootFS,
		resources: resources, checkpointer: e.Checkpointer, restorer: restorer, sessions: sessions,
		newPrecopy: c.NewPrecopy,
		unpacker: &pages.Unpacker{Available: func() int64 {
			host, _ := c.Cgroups.HostMemory() // without it, the pages are unpacked to the disk
			return host.OnMachine
		}},
	}
	e.Cloner = &Cloner{
		cgroups: c.Cgroups, network: c.Network, criu: c.Checkpoints, roots: c.Roots, rootFS: e.RootFS,
		identities: identities, scanner: scanner, suspender: e.Suspender, sessions: sessions,
		restores: make(chan struct{}, 2*goruntime.NumCPU()),
	}
	e.Lifecycle = &Lifecycle{
		oci: c.OCI, cgroups: c.Cgroups, network: c.Network, roots: c.Roots, disks: c.Disks, rootFS: e.RootFS,
		volumes: c.Volumes, resources: resources, suspender: e.Suspender, sessions: sessions,
	}
	e.Preflight = &Preflight{
		dir: dir, templates: c.Templates, roots: c.Roots, disks: c.Disks, volumes: c.Volumes, cgroups: c.Cgroups,
		network: c.Network, criu: c.Checkpoints, scanner: scanner, identities: identities, machine: machine,
		guests: c.Guests,
	}
	e.Sleeper = &Sleeper{
		dir: dir, oci: c.OCI, cgroups: c.Cgroups, network: c.Network, standIns: c.StandIns, suspender: e.Suspender,
		preflight: e.Preflight, inspector: e.Inspector,
	}
	e.Migration = &Migration{
		scanner: scanner, restorer: restorer, dir: dir, templates: c.Templates, roots: c.Roots, oci: c.OCI,
		cgroups: c.Cgroups, network: c.Network, criu: c.Checkpoints, resources: resources, checkpointer: e.Checkpointer,
	}
	e.Host = &Host{
		dir: dir, network: c.Network, criu: c.Checkpoints, identities: identities, checkpointer: e.Checkpointer,
	}
	return e
}

// Host prepares the host for containers.
type Host struct {
	dir          dataDir
	network      runtime.HostNetwork
	criu         runtime.Checkpointer
	identities   *identities
	checkpointer *Checkpointer
}

// Setup creates what all containers share and recovers from a previous agent's crash (idempotent).
func (h *Host) Setup(ctx context.Context) error {
	if err := os.MkdirAll(string(h.dir), 0o711); err != nil {
		return fmt.Errorf("failed to create the container directory: %w", err)
	}
	_ = h.checkpointer.prover.removeAll() // the next trial of that container tries again, and reports the error
	ids, _ := h.dir.list()                // reserveAll reports the error
	for _, id := range ids {
		_ = pages.Clear(h.checkpointer.MemoryDir(id))     // left by a crash during a resume; the next one tries again
		_ = h.checkpointer.prover.roots.UnmountCopies(id) // likewise, during a trial
	}
	if err := errors.Join(h.identities.reserveAll(), h.checkpointer.endPauses(ctx)); err != nil {
		return err
	}
	if err := h.network.Setup(ctx); err != nil {
		return err
	}
	return h.criu.Warm(ctx)
}
