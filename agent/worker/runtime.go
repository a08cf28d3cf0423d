// Package worker declares what the packages below it need from the host's runtime, as one interface per role. Those
// packages run the containers of this host. They reach the leader only through the store and the peer client.
//
// The one rule for callers: hold a container's lock (package lock) while you change it through a role.
package worker

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Runtime lists the implementation of each role. All fields must be set.
type Runtime struct {
	// Setup prepares the host's bridge and parent cgroup. It is idempotent.
	Setup        func(ctx context.Context) error
	Lifecycle    Lifecycle
	Inspector    Inspector
	Updater      Updater
	Suspender    Suspender
	Cloner       Cloner
	Mounter      Mounter
	Sleeper      Sleeper
	Checkpointer Checkpointer
	RootFS       RootFS
	Execer       Execer
	Layers       runtime.Layers
	Disks        Disks
	Images       runtime.Storage // for temporary images, which reserve no space
	// StrayDisks finishes the deletions in storage pools, and returns the disks without an owner. It may be nil.
	StrayDisks func(context.Context) ([]runtime.StrayDisk, error)
	// ForgetRemovedPools must precede the set-up of a storage pool; see storage.Catalog.ForgetRemoved. It may be nil.
	ForgetRemovedPools func(name string) error

	Snapshots  Snapshots
	Volumes    Volumes
	Network    runtime.HostNetwork
	DHCP       runtime.DHCP
	Flows      runtime.Flows
	Fencer     Fencer
	Floating   runtime.FloatingHost
	Stats      Stats
	Memory     Memory
	Pressure   Pressure
	DiskStats  DiskStats
	DiskHealth DiskHealth
	DiskStalls DiskStalls
	Pools      *pool.Set
	PoolTrials PoolTrials // nil: storage pools are not proved
	Data       ownership.Engine
	Guests     stall.Guests // nil: operations are not watched
	// Shared is nil if the host cannot use shared storage pools.
	Shared runtime.SharedDisks
	// SetSpare names the data that gives way to disk images. It may be nil.
	SetSpare func(runtime.SpareSpace)
	// TemplateRoot returns the read-only root directory of a template that this host has.
	TemplateRoot func(digest string) (string, error)
	// Sniff starts to queue the frames of the NIC with an index. The container need not run.
	Sniff func(id, index int) (Sniffer, error)
	// Volatile lists the directories of a container's root that a boot empties.
	Volatile []runtime.Dir
}

// SpecFunc returns the specification of a container, built from the local replica. After an error, it still has the
// CTID and the mounts.
type SpecFunc func(*cluster.Container) (runtime.Spec, error)

// Lifecycle starts and stops containers.
type Lifecycle interface {
	// Start starts a container, or resumes it if it is suspended. It returns nil if the container already runs.
	Start(ctx context.Context, spec runtime.Spec) error
	// Stop asks init to exit, kills what remains after timeout, and frees mounts, cgroup and network interfaces. It
	// keeps the private layer. It also cleans up after a container that no longer runs.
	Stop(ctx context.Context, id int, timeout time.Duration) error
	// StopProcesses is the first half of Stop: all processes have exited, but the root is still mounted.
	StopProcesses(ctx context.Context, id int, timeout time.Duration) error
	// Kill kills all processes at once and leaves the rest to Stop.
	Kill(ctx context.Context, id int) error
	// Root returns the path of the container's mounted root.
	Root(ctx context.Context, spec runtime.Spec) (string, error)
}

// Inspector reports which containers exist and run.
type Inspector interface {
	// Status returns the kernel's view of a container. An unknown container is not running.
	Status(id int) (runtime.Status, error)
	// List returns the CTIDs that have a private layer or a cgroup on this host.
	List() ([]int, error)
	// NetworkFaults describes the addresses and default routes of nics that a running container lacks.
	NetworkFaults(id int, nics []runtime.NIC) ([]string, error)
	// WaitExit blocks until the container's init has exited and returns the reason, or the error of ctx.
	WaitExit(ctx context.Context, id int) (runtime.ExitReason, error)
	// ExitReasonFromLog returns the reason that init logged before it exited, if any.
	ExitReasonFromLog(id int) (runtime.ExitReason, error)
}

// Mounter changes the mounts of running containers. The spec has all mounts, also those that the paths name. Attach
// and Detach change all of those or none, and can be repeated after a crash.
type Mounter interface {
	// Attached returns how many of the mounts the processes have. After an error, they may have any.
	Attached(spec runtime.Spec, paths []string) (int, error)
	// Attach calls spec.Mounted before the processes get the mounts. It returns how long they were frozen.
	Attach(ctx context.Context, spec runtime.Spec, paths []string) (time.Duration, error)
	// Detach returns that time too, and a runtime.UnsupportedError that names the users of a busy mount.
	Detach(ctx context.Context, spec runtime.Spec, paths []string) (time.Duration, error)
}

// Updater changes running containers.
type Updater interface {
	// Check returns a runtime.UnsupportedError if this host could not start a container with new settings.
	Check(id int, c runtime.Change) error
	// Update applies all limits or none.
	Update(id int, l runtime.Limits) error
	// ResizeVolume applies the size of a volume that is in use. It does nothing for any other mount.
	ResizeVolume(m runtime.DirMount) error
	// Connect sets the network interfaces. It is idempotent, and keeps the changes made before an error.
	Connect(id int, nics []runtime.NIC) error
	// ProtectInit makes the OOM killer choose init last. It must be called periodically.
	ProtectInit(id int) error
	// Victim returns the process that the OOM killer would choose, and init only if there is no other.
	Victim(id int) (runtime.Victim, error)
	// LimitCgroups is runtime.Cgroups.LimitNesting. It must be called periodically.
	LimitCgroups(id int) (reached bool)
	// SetHostname sets the hostname to that of spec.
	SetHostname(ctx context.Context, spec runtime.Spec) error
}

// Suspender suspends containers to disk.
type Suspender interface {
	// Suspend writes the memory to disk and kills the processes. It is idempotent. After an error the container keeps
	// running, unless the error is runtime.ErrBroken.
	Suspend(ctx context.Context, spec runtime.Spec) error
	// BeginSaving creates the directory images for the memory of a running container. For runtime.Saving.Suspend,
	// images must be "".
	BeginSaving(ctx context.Context, spec runtime.Spec, images string) (runtime.Saving, error)
	// Suspension reports whether a container's memory is on disk.
	Suspension(id int) (runtime.Suspension, error)
	// DropMemory deletes the saved memory of a container that does not run. It is idempotent.
	DropMemory(ctx context.Context, id int) error
	// RestoreHeld restores the processes saved in images, and leaves them frozen with their ports closed. After an
	// error the caller must kill the container.
	RestoreHeld(ctx context.Context, spec runtime.Spec, images string) error
	// ReplaceMemory makes images the saved memory of a container, which Start resumes. If the container has processes,
	// they must come from RestoreHeld. It is idempotent.
	ReplaceMemory(ctx context.Context, id int, images string) error
	// EndSessions kills the processes that entered from outside, except those of Exec, which can be checkpointed.
	EndSessions(ctx context.Context, id int) error
}

// Cloner continues the saved processes of one container in another. After an error the caller must kill the clone.
type Cloner interface {
	// Restore waits for its turn, and lets fetch copy a checkpoint to images. It edits that for the clone, and is then
	// like Suspender.RestoreHeld. It returns the root.
	Restore(ctx context.Context, spec runtime.Spec, images string, fetch func() error) (root string, err error)
	// Continue gives the clone its names and a missing identity, and lets it run with its ports closed. It runs the
	// clone's script, and restarts the named services and those that hold the identity.
	Continue(ctx context.Context, spec runtime.Spec, images string, restart []string) error
}

// ErrBusy reports that a container cannot sleep or wake now, but may soon.
var ErrBusy = errors.New("it is busy with another operation")

// Sleeper suspends containers behind a stand-in, which takes their packets; see runtime.StandIns. Lifecycle.Start
// resumes them.
type Sleeper interface {
	// Notify sets the receiver of the stand-ins' events.
	Notify(runtime.StandInEvents)
	// Activity samples a running container. An earlier sample in last makes it quick, but it may then omit TCP
	// listeners, and does not look for the next job of cron.
	Activity(id int, last *runtime.Activity) (runtime.Activity, error)
	// Sleep is like Suspend, but loses no packet, and gives up if idle returns an error for the frozen container.
	Sleep(ctx context.Context, spec runtime.Spec, epoch uint64, idle func(runtime.Activity) error) error
	// Sleeping returns the record of a container that sleeps, or nil, and whether the container has a stand-in.
	Sleeping(id int) (record *runtime.Sleep, standIn bool, err error)
	// Release removes what an interrupted sleep or wake has left.
	Release(ctx context.Context, id int) error
	// StandIn creates or updates a stand-in. EndStandIn removes it, and passes its frames to the container if that
	// runs. Both are idempotent.
	StandIn(spec runtime.Spec, ports runtime.OpenPorts) error
	EndStandIn(ctx context.Context, spec runtime.Spec) error
	// WaitBooted waits for the end of a container's boot, if its init reports that.
	WaitBooted(ctx context.Context, spec runtime.Spec) bool
	// Deliver passes the frames of a stand-in on another host to a running container.
	Deliver(spec runtime.Spec, frames [][]byte) error
	// KeepSuspended turns a sleeping container into a suspended one.
	KeepSuspended(id int) error
	// FreeMemory returns the bytes that the host has available.
	FreeMemory() (int64, error)
}

// Checkpointer freezes containers and saves their memory for snapshots.
type Checkpointer interface {
	// Freeze blocks the container's network and freezes its processes. Thaw undoes it.
	Freeze(ctx context.Context, id int) error
	// FreezeForFiles is a faster Freeze, after which no memory may be saved.
	FreezeForFiles(ctx context.Context, id int) error
	Thaw(ctx context.Context, spec runtime.Spec) error
	// WhileFrozen calls do while no process of the container runs. It needs no operation that locks the container.
	WhileFrozen(ctx context.Context, id int, do func() error) error
	// CheckOpenFiles returns a runtime.ChangedFilesError if saved processes have files open in volumes or host
	// directories that have changed since. It may leave the root mounted.
	CheckOpenFiles(ctx context.Context, spec runtime.Spec, images string) error
	// CheckRestore returns formatversion.ErrNewer or a runtime.WrongHostError for saved processes that cannot continue
	// here.
	CheckRestore(images string) error
	// ClearImages deletes a directory of saved memory once it is no longer in use. It is idempotent.
	ClearImages(ctx context.Context, images string) error
	// MemoryDir returns the directory whose presence makes a container suspended.
	MemoryDir(id int) string
}

// RootFS gives access to the root file systems of containers.
type RootFS interface {
	// MountOnHost mounts the root of a stopped container on the host, or read-only the saved layer of a snapshot, and
	// returns the mount point. Hide unmounts it unless it is in use. Both are idempotent.
	MountOnHost(spec runtime.Spec, snapshot, saved string) (string, error)
	UnmountOnHost(id int, snapshot string) error
	// WithRootFS calls do with the root of a container. The container must not start or stop meanwhile.
	WithRootFS(ctx context.Context, spec runtime.Spec, do func(runtime.Inside) error) error
	// Unmount unmounts the root and the private layer, unless the container runs.
	Unmount(id int) error
}

// Execer runs and lists processes in containers.
type Execer interface {
	// Exec runs a command and returns its exit code. After runtime.ErrMoved the session continues on the container's
	// new host, and after runtime.ErrLeft it must start there.
	Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error)
	// EndAbandoned kills the sessions whose client did not reconnect. It must be called periodically.
	EndAbandoned(ctx context.Context, id int) error
	// Log opens the boot log without following symbolic links. It returns fs.ErrNotExist if there is none.
	Log(id int) (*os.File, error)
	// InitMessages returns the lines that systemd has logged to the journal since a cursor, which is 0 at first.
	InitMessages(id int, cursor uint64) (text []byte, next uint64)
	// TrimLog frees all but the last runtime.MaxBootLog bytes of the boot log. It must be called periodically.
	TrimLog(id int) error
	// Processes lists the processes of a running container.
	Processes(id int) ([]runtime.ProcessInfo, error)
	// FindProcess returns the container of a host process. The CTID is 0 if it is in none.
	FindProcess(pid int) (id int, p runtime.ProcessInfo, err error)
}

// Disks gives replication access to the blocks of layers and volumes.
type Disks interface {
	// ReadDisks opens the layer and then the named volumes. It creates those that do not exist.
	ReadDisks(spec runtime.Spec, volumes []string, withMemory bool) ([]runtime.DiskReader, error)
	// ImagePaths returns where the images of the layer and the named volumes are, if they exist.
	ImagePaths(id int, volumes []string) []string
	// WatchWrites is runtime.Storage.WatchWrites for those images.
	WatchWrites(id int, volumes []string) (stop func() time.Duration)
	// StashPath returns where the cached layer of a container that has left is, if it exists.
	StashPath(id int) string
	// StashedSpace measures that layer and its snapshots, together with the named volumes.
	StashedSpace(id int, volumes []string) runtime.Occupancy
	// Contents describes an image, which may be in use. One that cannot be measured counts as empty.
	Contents(image string) runtime.DiskContents
	// WriteImage opens or creates an image, sets its size in bytes and reserves its space if it has a limit.
	// A pool other than "" replaces an image that lies in another one.
	WriteImage(image, pool string, size int64, limit runtime.Space) (runtime.RawImage, error)
	// These are Stat, Mark, Verify and RemoveAll of runtime.Storage.
	StatImage(image string) (runtime.ImageInfo, error)
	MarkImage(image string) error
	VerifyImage(image string) (runtime.Integrity, error)
	RemoveImages(path string) error
	// RenameImage is Rename of runtime.Storage.
	RenameImage(from, to string) error
}

// Snapshots locates the directory that holds a container's snapshots and saved memory, and migrates with it.
type Snapshots interface {
	// SavedDir returns the directory, and CreateSavedDir also creates it.
	SavedDir(id int) string
	CreateSavedDir(id int) (string, error)
}

// Volumes lists and measures the volumes on this host.
type Volumes interface {
	Volumes() ([]string, error)
	VolumeSize(name string) (bytes int64, err error)
}

// Fencer enforces leases. The kernel drops every frame from and to a container whose lease has expired, whatever
// happens to the agent. Leases outlive the agent and the container's processes, but not a reboot of the host. The
// methods may be called at any time, also during other calls for the same container.
type Fencer interface {
	runtime.Disconnector
	// Lease sets the expiry of each container's lease, as a value of kernel.BootTime. The expiry is absolute, so a
	// call that is delayed extends nothing. An expiry may move in either direction, and 0 closes the fence at once. A
	// container need not run or exist yet: the lease covers all NICs that it has or gets. A container without a lease
	// is not fenced, so call Lease before it starts or is restored. After an error, the other containers are still
	// leased.
	Lease(expiry map[int]time.Duration) error
	// Leases returns the expiry of every lease, including expired ones and those that an earlier agent has set.
	Leases() (map[int]time.Duration, error)
	// Release removes the lease, which opens the fence for good. It does not end a pause. It is idempotent.
	Release(id int) error
	// Pause freezes the processes until Unpause, or until they are killed. It outlives the agent, and no other thaw
	// ends it. Meanwhile Status reports Paused, WhileFrozen works, and Freeze, Suspend and Exec return
	// runtime.ErrFenced. It is idempotent, and does nothing if the container does not run.
	Pause(ctx context.Context, id int) error
	// Unpause ends a pause, but not the freeze of another operation, and announces the container's addresses. Call it
	// whenever an expired lease was renewed, also if the container was not paused.
	Unpause(ctx context.Context, spec runtime.Spec) error
}

// Sniffer has the frames that a NIC sends, including those that a filter then drops, and those that reach it.
type Sniffer interface {
	// Attach finds the NIC again after a start of its container. It must be called periodically.
	Attach() error
	// Read copies the start of the next frame, and returns its whole length in bytes. It returns
	// os.ErrDeadlineExceeded after the deadline.
	Read(frame []byte, deadline time.Time) (length int, at time.Time, err error)
	// Lost counts the frames since its last call that came before Attach, or while the queue was full.
	Lost() (frames int, err error)
	Close() error
}

// Stats measures running containers.
type Stats interface {
	// Usage returns the current usage. CPUTime is much cheaper and returns only the CPU time, in microseconds.
	Usage(id int) (runtime.Usage, error)
	CPUTime(id int) (int64, error)
	// Pressure returns the host's pressure stall times, or nil if the kernel does not measure them.
	Pressure() *runtime.Pressure
	// Traffic returns the network traffic since the container arrived on this host.
	Traffic(id int) (runtime.Traffic, error)
	// AroundReset sets a function that runs immediately before and after a container's CPU time or traffic is reset.
	AroundReset(measure func(id int))
	// Drops returns what the source filter has dropped of all containers, by CTID.
	Drops() (map[int][]runtime.Drop, error)
	// Denials returns what the firewalls of a container's NICs have dropped.
	Denials(id int, nics []runtime.NIC) (runtime.Denials, error)
	// RelaxedUnits returns the sandbox options that are turned off, by unit of systemd.
	RelaxedUnits(id int) map[string][]string
	// Beans returns the beancounters: the usage of each resource and how often it hit its limit.
	Beans(id int) ([]runtime.Bean, error)
	// HostNeighbors counts the ARP and IPv6 neighbor entries of the host and all its containers. It is cheap.
	HostNeighbors() int
	// Neighbors counts the ARP and IPv6 neighbor entries of a container, up to limit.
	Neighbors(id, limit int) int
	// OpenFiles counts the file descriptors of all processes, and the sockets among them.
	OpenFiles(id int) (files, sockets int64, err error)
}

// Memory measures the memory of containers.
type Memory interface {
	// Memory returns runtime.ErrNotFound for a container without a cgroup.
	Memory(id int) (runtime.MemoryUse, error)
	// HostMemory measures all containers together. It is about as cheap as Memory.
	HostMemory() (runtime.HostMemory, error)
	// LoggedKills returns the kernel's OOM kills since its last call. Pass the container of each to CountLoggedKill.
	LoggedKills() ([]runtime.OOMKill, error)
	CountLoggedKill(id int)
}

// Pressure keeps a host from running out of memory. Its methods need no lock of a container.
type Pressure interface {
	// Confine limits the memory of all containers together, in bytes; 0: no limit. They must use less.
	Confine(bytes int64) error
	// Throttle replaces the throttle of a container. It has no effect from a freeze to its thaw.
	Throttle(id int, t runtime.Throttle) error
	// Reclaim drops about so many bytes of a container's caches.
	Reclaim(id int, bytes int64) error
	// OnOOM calls free whenever the host has run out of memory, until ctx is done. The kernel chooses a victim only if
	// free returns false or takes seconds.
	OnOOM(ctx context.Context, free func() bool) error
	// Kill calls announce, kills a process of a container, and counts that as an OOM kill.
	Kill(id, pid int, announce func()) error
}

// DiskHealth finds failing disks.
type DiskHealth interface {
	// Check returns the faults of those images that are mounted, by path. It must be called periodically with all
	// images that are of interest, and not concurrently.
	Check(images []string) map[string]runtime.DiskFault
}

// DiskStalls finds disks that do not respond.
type DiskStalls interface {
	// Check returns for how long images have not responded, by path. It never blocks. It must be called periodically
	// with all images that are of interest, and not concurrently.
	Check(images []string) map[string]time.Duration
	// Busy reports whether an image has requests in flight. It may block while the image does not respond.
	Busy(image string) bool
}

// DiskStats measures private layers.
type DiskStats interface {
	DiskUsage(id int) (runtime.DiskUsage, error)
	// LayerSpace is much cheaper than DiskUsage, but fails unless the layer is mounted.
	LayerSpace(id int) (runtime.LayerSpace, error)
	// Occupancy measures the layer, the named volumes and the directory of the snapshots. What is missing or lies in
	// another storage pool counts as 0.
	Occupancy(id int, volumes []string, savedDir string) runtime.Occupancy
	// FreeSpace returns the bytes that disk images can still take on this host.
	FreeSpace() (int64, error)
	// DiskFull returns runtime.ErrContainerDiskFull or runtime.ErrContainerInodes if the layer has hit its limit.
	DiskFull(id int) error
	// ClassifyDiskFull marks a disk-full error if the container's own disk caused it. Call it before any cleanup.
	ClassifyDiskFull(id int, err error) error
}

// PoolTrials proves storage pools with a small disk; see storage.Trials.
type PoolTrials interface {
	Prove(context.Context, pool.Definition) error
	Probe(context.Context, pool.Definition) error
	Clean(context.Context, pool.Definition) error
}
