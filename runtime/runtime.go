// Package runtime defines the interfaces and types through which a host runs containers: templates, roots, network,
// cgroups, the OCI runtime and checkpoints. It knows nothing of the cluster, and its functions do no I/O.
//
// Adapters such as runtime/runc, runtime/cgroup and runtime/network implement the interfaces. They do not import each
// other; runtime/engine combines them. Other subpackages are parts of one adapter, or libraries such as those in
// runtime/sys.
//
// The one rule for callers: a Spec comes from the replicated state, never from an image, a stream or a checkpoint.
package runtime

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// Errors that callers distinguish.
var (
	ErrNotFound   = errors.New("not found")
	ErrNotRunning = errors.New("not running")
	ErrFenced     = errors.New("the container is fenced, because its lease has expired; " +
		"try again when its host can reach the standby or the quorum")
	ErrNoTemplate = errors.New("the template is not on this host")
	ErrMoved      = errors.New("the container has migrated, and the command continues on its new host")
	ErrLeft       = errors.New("the container migrated before the command started")
	ErrInUse      = errors.New("another client is using it")
	// As the cause of an Exec's context, it leaves the command running.
	ErrDetached     = errors.New("the client detached and may reattach")
	ErrNoSession    = errors.New("the command has exited and its exit code was already read")
	ErrBroken       = errors.New("an interrupted checkpoint has killed or damaged a process of the container")
	ErrCutOff       = errors.New("criu was killed; a connection that was active at that moment may be lost")
	ErrStillMounted = errors.New("the container may keep a part of its new mounts")
	// A backup repository lacks data, or has wrong data.
	ErrRepositoryDamaged = errors.New("the repository is damaged")
)

// UnsupportedError is a message for the user about something that this host cannot do, although another host might.
type UnsupportedError string

func (u UnsupportedError) Error() string { return string(u) }

// BootIDFile holds the ID of a container's last boot, relative to its root. The container sees it in place of the
// kernel's boot ID.
const BootIDFile = "dev/.boot_id"

// SpareProc is a second mount of /proc in a container with nesting. The kernel lets a nested user namespace mount /proc
// only if it has one of which nothing is covered. Docker and podman skip this directory when they list devices.
const SpareProc = "dev/.lxc/proc"

// MaxBootLog is the number of bytes at the end of a boot log that are kept.
const MaxBootLog = 1 << 20

// UIDs is the number of host uids and gids that each container's user namespace spans.
const UIDs = 65536

// Limits holds the resource limits of a container. Zero means no limit, except for CPUUnits, where it means 1024.
type Limits struct {
	KeepDisk  bool   // a change of the limits leaves the private layer as it is
	RAM       int64  // bytes
	Swap      int64  // bytes beyond RAM
	Guarantee int64  // bytes of RAM that are never reclaimed for other containers
	SoftRAM   int64  // bytes of RAM above which memory is reclaimed
	MilliCPU  int64  // thousandths of a core
	CPUUnits  int64  // weight, 1024 is normal
	CPUCount  int64  // number of CPUs, chosen by the host; only without CPUMask
	CPUMask   string // allowed CPUs, such as "0-3,8"
	NUMANodes string // allowed nodes for memory and, without CPUMask, for CPUs
	PIDs      int64  // processes and threads
	IOWeight  int64  // 1 to 1000, 100 is normal
	ReadRate  int64  // bytes per second from the disk of the private layer
	WriteRate int64
	ReadIOPS  int64 // operations per second
	WriteIOPS int64
	Net       Rates
	Disk      Space // of the private layer
}

// Spec holds everything that a host needs to run a container.
type Spec struct {
	ID         int    // CTID
	Generation uint64 // of the commit that makes this copy the container
	Name       string
	Hostname   string
	FQDN       string   `json:"-"` // the fully qualified name from the user data; may be empty
	Template   string   // digest of the template
	Init       []string // PID 1 and its arguments
	Systemd    bool     // PID 1 is systemd
	// Application, if not nil, runs instead of Init.
	Application *Application
	Env         []string // NAME=VALUE, for PID 1 and for commands; may hold secrets
	UIDBase     uint32
	// DeviceIndex is unique in the cluster. It selects the device number of the root at a start from disk.
	DeviceIndex int
	// Identity, if not nil, holds the device numbers that the container's memory relies on.
	Identity *Identity
	Limits   Limits
	Storage  string `json:",omitempty"` // the storage pool of the private layer; empty: LocalPool
	NICs     []NIC
	Mounts   []DirMount // volumes and host directories
	Devices  []string   // paths of the allowed host devices, the same inside and outside
	Nesting  bool       // it may run containers itself
	// FullSandboxes leaves on the sandbox options of systemd that prevent a live migration.
	FullSandboxes bool `json:",omitempty"`
	// WakeOn is that of OpenPorts.
	WakeOn []PortRange `json:"-"`
	// OnNextLayer mounts the next layer and its volumes (see Layers), so that a restore changes no current disk.
	OnNextLayer bool `json:"-"`
	// IsClone says that a restore continues the processes of another container.
	IsClone bool `json:"-"`
	// OnlyFiles says that no process will run on the mounted root, so its volumes may have any device numbers.
	OnlyFiles bool `json:"-"`
	// Mounted, if not nil, is called during a boot after the root is mounted and before anything runs. An error aborts
	// the boot.
	Mounted func(ctx context.Context, root string) error `json:"-"`
	// NotResized, if not nil, is called during a boot for each disk that does not get its size or its reservation. The
	// boot goes on.
	NotResized func(DiskError) `json:"-"`
	// Resumed, if not nil, is called when restored processes run again, before their saved memory is deleted.
	Resumed func()   `json:"-"`
	DNS     []string // name servers
	Search  []string // DNS search domains
	// DNSSetting describes the name servers and domains that the user has chosen; empty: none.
	DNSSetting string `json:",omitempty"`

	UserData  string    `json:"-"` // for cloud-init; a secret
	RootLogin RootLogin `json:"-"` // a boot writes it into files that have not had it

	MaxSavedMemory int64 `json:"-"` // bytes that its memory may take on disk; 0: no limit
}

// Change holds the new settings of a container that take effect at its next start and depend on its host.
type Change struct {
	Limits  *Limits    `json:"limits,omitempty"` // nil: unchanged
	Mounts  []DirMount `json:"mounts,omitempty"` // those that are new or have a new size
	Devices []string   `json:"devices,omitempty"`
	// LiveDisk is a new limit of the private layer that the running container must take at once; nil: none.
	LiveDisk *Space `json:"live_disk,omitempty"`
}

// ResolvConf returns the host's lines of the container's /etc/resolv.conf.
func (s Spec) ResolvConf() string {
	out := ""
	if len(s.Search) > 0 {
		out += "search " + strings.Join(s.Search, " ") + "\n"
	}
	for _, server := range s.DNS {
		out += "nameserver " + server + "\n"
	}
	return out
}

// Addresses returns the addresses of all NICs.
func (s Spec) Addresses() (all []netip.Addr) {
	for _, nic := range s.NICs {
		for _, a := range nic.Addresses {
			all = append(all, a.Addr())
		}
	}
	return all
}

// HostnameEdits returns the edits that write the container's hostname and addresses to /etc.
func (s Spec) HostnameEdits() Edits {
	return Edits{Hostname: s.Hostname, FQDN: s.FQDN, Addresses: s.Addresses()}
}

// DirMount is a volume or a host directory that is mounted in a container.
type DirMount struct {
	Source   string // absolute path on the host, or the name of a local volume
	Path     string // in the container
	ReadOnly bool
	Shared   bool // every host sees the same storage
	// Local volumes have a limit in bytes (0: none) and a cluster-wide unique index that selects the device number.
	Size        int64
	DeviceIndex int
	Storage     string `json:",omitempty"` // the storage pool of a local volume; empty: LocalPool
}

// IsLocalVolume reports whether the source is a volume that the host stores and that migrates with the container.
func (f DirMount) IsLocalVolume() bool { return !filepath.IsAbs(f.Source) }

// SharedPaths returns the mount points of the shared directories among the mounts.
func SharedPaths(mounts []DirMount) (paths []string) {
	for _, m := range mounts {
		if m.Shared {
			paths = append(paths, m.Path)
		}
	}
	return paths
}

// Volumes is the directory of a host's volumes, next to the directories of its containers.
const Volumes = "volumes"

// MountPoints returns the directory next to a root in which Roots mounts the volumes and host directories.
func MountPoints(root string) string { return filepath.Join(filepath.Dir(root), "folders") }

// MountPoint returns where Roots mounts a DirMount. That depends only on its path, so that others can come and go.
func MountPoint(root string, m DirMount) string {
	sum := sha256.Sum256([]byte(m.Path))
	return filepath.Join(MountPoints(root), fmt.Sprintf("%x", sum[:12]))
}

// DevDir is the directory next to a mounted root on which the root's /dev is mounted. Device files work only there.
const DevDir = "dev"

// TerminalsPath is where a container has its pseudo-terminals.
const TerminalsPath = "/dev/pts"

// DevMountPoint returns the DevDir of a mounted root.
func DevMountPoint(root string) string { return filepath.Join(filepath.Dir(root), DevDir) }

// Status is the state of a container according to the kernel.
type Status struct {
	Running bool
	Frozen  bool // by a migration, a snapshot or a sync
	Paused  bool // by the fence, independently of Frozen
	PID     int  // of the container's init in the host's pid namespace, 0 when not running
	Left    bool // it does not run, but its resources were not released
}

// Suspension tells whether the memory of a container is on its host's disk. Empty means that it is not.
type Suspension string

// The values of Suspension.
const (
	Suspended Suspension = "suspended" // the memory is on disk, and nothing has run since
	Resuming  Suspension = "resuming"  // the container may have run since it was restored
)

// ExitReason tells why a container exited by itself. Empty means unknown.
type ExitReason string

// The values of ExitReason.
const (
	Rebooted ExitReason = "rebooted" // it asked to be started again
	Halted   ExitReason = "halted"   // it was powered off from inside
	Finished ExitReason = "finished" // its init exited with status 0
)

// Templates stores templates by digest as read-only trees with unshifted uids.
type Templates interface {
	// Path returns the unpacked tree of a template, or ErrNoTemplate.
	Path(digest string) (string, error)
}

// Cgroups manages the cgroups of containers. It behaves the same on v1, hybrid and v2 hosts.
type Cgroups interface {
	Freezer
	CgroupStats
	// Path returns the cgroup path of a container, which is the same on every host ("/vz/101").
	Path(id int) string
	// Create creates the cgroup in every hierarchy, sets the limits and gives the delegated part to uid:uid.
	Create(id int, l Limits, uid uint32) error
	// Expect announces that processes are about to enter the cgroup, which makes that faster. The effect lasts until
	// the next Update or Remove, and a few seconds at most.
	Expect(id int)
	// Update changes limits, all or nothing.
	Update(id int, l Limits) error
	// RestoreLimits puts back the limits that an earlier agent has left lifted.
	RestoreLimits(id int)
	// Delegate gives the subtree that the container's systemd manages to uid:uid.
	Delegate(id int, uid uint32) error
	// LimitNesting stands in for MaxCgroups and MaxCgroupDepth on cgroup v1, which has no such limits. It makes a
	// hierarchy that exceeds one unchangeable for the container, and reports whether this call has done so.
	LimitNesting(id int) (reached bool)
	// CPUs lists the CPUs that the container may use now, sorted.
	CPUs(id int) ([]int, error)
	// KillAll sends SIGKILL to every process of the container, frozen or not, and waits until they have exited.
	KillAll(ctx context.Context, id int) error
	// Remove deletes the cgroup (idempotent).
	Remove(id int) error
}

// Freezer freezes and thaws the cgroups of containers.
type Freezer interface {
	// Hold requests a freeze without waiting for it. Processes that enter the cgroup afterwards do not run.
	Hold(id int) error
	// Freeze returns when every process is frozen. Thaw undoes it.
	Freeze(ctx context.Context, id int) error
	Thaw(ctx context.Context, id int) error
	// Frozen reads the state from the kernel. It waits for a freeze that is in progress.
	Frozen(id int) (bool, error)
	// Freezer returns the directory of the cgroup that freezes the container.
	Freezer(id int) string
}

// CgroupStats reads the processes and counters of cgroups.
type CgroupStats interface {
	// PIDs lists the processes of the container, sub-cgroups included, in the host's pid namespace.
	PIDs(id int) ([]int, error)
	// Usage returns the current resource usage of the container.
	Usage(id int) (Usage, error)
	// CPUTime returns the CPU time in microseconds. It is much cheaper than Usage.
	CPUTime(id int) (int64, error)
	// HostMemory measures all containers together.
	HostMemory() (HostMemory, error)
	// Pressure returns the stall times of the whole host, or nil if the kernel does not measure them.
	Pressure() *Pressure
	// Beans returns the usage of each resource and how often the container hit its limit.
	Beans(id int) ([]Bean, error)
	// LimitsIO reports whether the container or one of its inner cgroups has an I/O limit.
	LimitsIO(id int) bool
}

// Usage is the resource usage of a container.
type Usage struct {
	RAM      int64 `json:"ram"`       // bytes
	Own      int64 `json:"own"`       // bytes of RAM that are not page cache
	Shmem    int64 `json:"-"`         // bytes of Own that are files in a tmpfs, or shared memory
	Limit    int64 `json:"-"`         // bytes of RAM that the kernel allows; 0: no limit
	CPUUsec  int64 `json:"cpu_usec"`  // CPU time so far, microseconds
	PIDs     int64 `json:"pids"`      // processes and threads
	OOMKills int64 `json:"oom_kills"` // since the start
	// Bytes since the container arrived on this host.
	Read     int64     `json:"read"`
	Written  int64     `json:"written"`
	Reads    int64     `json:"reads"` // operations
	Writes   int64     `json:"writes"`
	Received int64     `json:"received"`
	Sent     int64     `json:"sent"`
	Pressure *Pressure `json:"pressure,omitempty"` // nil if the kernel does not measure it per cgroup
}

// Pressure is the total time, in microseconds, during which at least one process waited for a resource.
type Pressure struct {
	CPU int64 `json:"cpu"`
	RAM int64 `json:"ram"`
	IO  int64 `json:"io"`
}

// Bean describes one resource of a container in the format of OpenVZ user beancounters. Barrier and Limit are -1 if
// there is no limit.
type Bean struct {
	Name     string `json:"name"`
	Held     int64  `json:"held"`
	MaxHeld  int64  `json:"maxheld"`
	Barrier  int64  `json:"barrier"`
	Limit    int64  `json:"limit"`
	Failures int64  `json:"failcnt"` // since the container was started here
}

// Beans whose failures do not mean a refused allocation.
const (
	BeanOOM  = "oomguarpages" // the OOM killer killed a process
	BeanCPU  = "cpuperiods"   // the CPU limit throttled a period
	BeanSoft = "softpages"    // throttled above the soft memory limit; only on v2, with such a limit
)

// ExecOptions describes a command to run in a container.
type ExecOptions struct {
	Args    []string
	Env     []string
	User    string // "name", "uid", or either with ":group"; empty: the application's user, or root
	Dir     string // working directory; empty: the application's, or the user's home
	Session string // cluster-wide unique name of letters and digits; empty: a random one
	Attach  bool   // attach to the running session; ErrNoSession if there is none
	Keep    bool   // the command outlives its clients, and the next one reattaches by name

	Signal <-chan os.Signal // forwarded to the command; may be nil
	TTY    bool             // allocate a terminal; all output goes to Stdout
	Size   Size             // of the terminal
	Resize <-chan Size      // may be nil
	Stdin  io.Reader        // may be nil
	Taken  func(n int)      // reports n more bytes of Stdin as delivered, or EOF with 0; may be nil
	Stdout io.Writer
	Stderr io.Writer
}

// Console names the session that keeps running without a client.
const Console = "console"

// Size is the size of a terminal. Zero means unknown.
type Size struct{ Rows, Cols uint16 }

// Inside reads and writes the files of a container from the host. Paths and owners are those that the container sees.
// Symbolic links never resolve to anything outside of its root.
type Inside interface {
	// Pack writes a file or directory as a tar archive whose names start with the last element of path.
	Pack(path string, w io.Writer) error
	// Unpack extracts a tar archive into a directory.
	Unpack(path string, archive io.Reader, o UnpackOptions) error
	// Edit changes accounts, the time zone and the resolver. It changes nothing if a user or time zone is unknown.
	Edit(e Edits) error
	// Find returns fs.ErrNotExist if path does not exist.
	Find(path string) error
	// Resolve returns the absolute path without symbolic links. The path need not exist.
	Resolve(path string) string
	Close() error
}

// Edits describes changes to files that all distributions have in common.
type Edits struct {
	Passwords map[string]string // crypt(5) hashes by user
	Keys      map[string]string // lines to add to authorized_keys, by user
	TimeZone  string            // such as "Europe/Berlin"; empty: unchanged
	// Hostname, unless it is empty, is written to /etc. It and FQDN, which may be empty, resolve to Addresses.
	Hostname, FQDN string
	Addresses      []netip.Addr
	// ResolvConf, unless it is empty, and DNSSetting are those of the Spec.
	ResolvConf, DNSSetting string
	Check                  bool // only check that the edits are possible
	// RootLogin is written before the other edits, unless the files have had it.
	RootLogin RootLogin
}

// RootLogin holds the first SSH keys and password of root.
type RootLogin struct {
	ID   string // unique; empty: there is no login
	Keys string // lines to add to authorized_keys
	Hash string // crypt(5) hash; empty: the password stays
}

// ProcessInfo describes a process of a container as its host sees it.
type ProcessInfo struct {
	PID     int // on the host
	Inside  int // in the container
	State   string
	CPU     time.Duration // so far
	RAM     int64         // resident, bytes
	Threads int
	Command string
}

// UnpackOptions controls how an archive is extracted.
type UnpackOptions struct {
	Rename bool // if path is not a directory, it is the new name of the archive's top entry
	AsRoot bool // root owns all extracted files
	// Dropped, if not nil, gets one sentence for each kind of device file or attribute that was not extracted.
	Dropped func(note string)
	// Admit, if not nil, gets the path of each top entry before anything of it is written. An error ends the call.
	Admit func(path string) error
}

// OCI creates containers and starts processes in them.
type OCI interface {
	// Create creates the container's namespaces and returns the pid of its init, which waits for Start.
	Create(ctx context.Context, spec Spec, root, cgroup string) (pid int, err error)
	// Start lets the waiting init run.
	Start(ctx context.Context, id int) error
	// Status returns the state of a container. An unknown container is reported as not running.
	Status(id int) (Status, error)
	// Spawn starts a program in the container with the Args, Env, User and Dir of o, and returns its pid without
	// waiting. The program's output is discarded.
	Spawn(ctx context.Context, id int, o ExecOptions, stdin *os.File) (pid int, err error)
	// Forget deletes the runtime's record of a container whose processes have exited (idempotent).
	Forget(id int) error
	// Volatile lists the directories of a root that must exist and be empty at boot, parents first.
	Volatile() []Dir
	// Checkpoint returns the bind mounts and masked files that a checkpoint of the container must know.
	Checkpoint(spec Spec, root, cgroup string) (binds []Bind, masked []string)
	// MountTerminals mounts a new instance of the container's TerminalsPath on dir, which it creates.
	MountTerminals(spec Spec, dir string) error
	// Prepare creates the state that Create would, but no process, for a container that is about to be restored.
	Prepare(spec Spec, root, cgroup string) error
	// Adopt stores the pid of the restored init in a prepared record.
	Adopt(id, pid int) error
}
