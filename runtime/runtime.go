// Package runtime holds the contracts of what one host does for its containers: images, roots, network, cgroups, the
// OCI runtime and checkpoints. It is a leaf: it knows nothing of the cluster, and its adapters (subpackages) know
// only it, never each other; runtime/engine puts them together.
//
// The one rule for callers: a Spec comes from the replicated state, never from an image, a stream or a checkpoint.
package runtime

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Errors that callers tell apart.
var (
	ErrNotFound   = errors.New("not found")
	ErrNotRunning = errors.New("not running")
	ErrNoTemplate = errors.New("the template is not on this host")
	ErrMoved      = errors.New("the container goes on elsewhere, and the command with it")
	ErrLeft       = errors.New("the container has left before the command began")
	ErrInUse      = errors.New("somebody else uses it")
	ErrAway       = errors.New("the command's user may come back to it") // the cause of an Exec's context that ends without ending the command
	ErrNoSession  = errors.New("the command has ended, and its end was read")
	ErrBroken     = errors.New("a checkpoint that was cut off has ended or broken a process of the container")
	ErrCutOff     = errors.New("criu was killed, and a connection that was used at that moment may be lost")
)

// Unable says in a sentence what this host cannot do that another one might.
type Unable string

func (u Unable) Error() string { return string(u) }

// UIDs is how many host uids and gids each container's user namespace spans.
const UIDs = 65536

// Limits bound one container. Zero means no limit, except CPUUnits (zero is taken as 1024).
type Limits struct {
	RAM       int64  // bytes
	Swap      int64  // bytes beyond RAM
	Guarantee int64  // bytes of RAM that are not taken back for others
	SoftRAM   int64  // bytes of RAM above which memory is taken back
	MilliCPU  int64  // thousandths of a core
	CPUUnits  int64  // weight, 1024 is normal
	CPUCount  int64  // so many of the CPUs, chosen by the host; only without CPUMask
	CPUMask   string // only these CPUs, a list as "0-3,8"
	NUMANodes string // memory, and without CPUMask CPUs, of these nodes only; a list
	PIDs      int64  // processes and threads
	IOWeight  int64  // 1 to 1000, 100 is normal
	ReadRate  int64  // bytes per second from the disk of the private layer
	WriteRate int64
	ReadIOPS  int64 // operations per second
	WriteIOPS int64
	Net       Rates
	Disk      Space // of the private layer
}

// Spec is everything a host must know to make one container real.
type Spec struct {
	ID         int    // CTID
	Generation uint64 // of the hand-over that makes this copy the container
	Name       string
	Hostname   string
	Template   string   // digest of the template
	Init       []string // PID 1 and its arguments
	Systemd    bool     // PID 1 is systemd
	UIDBase    uint32
	// DeviceIndex is unique in the cluster. It selects the device number of the root at a start from disk.
	DeviceIndex int
	// Identity, if not nil, holds the device numbers that the container's memory relies on.
	Identity *Identity
	Limits   Limits
	NICs     []NIC
	Folders  []Folder // of the host, that it has besides its root
	Devices  []string // files of the host's devices that it may use, by the same names
	Nesting  bool     // it may have containers inside
	// Mounted is called at a start from disk, when the root is mounted and nothing runs yet; its error ends the start. May be nil.
	Mounted func(ctx context.Context, root string) error `json:"-"`
	DNS     []string                                     // name servers
	Search  []string                                     // DNS search domains
}

// ResolvConf is what a container's /etc/resolv.conf says.
func (s Spec) ResolvConf() string {
	out := "# Written by vzcluster at each start.\n"
	if len(s.Search) > 0 {
		out += "search " + strings.Join(s.Search, " ") + "\n"
	}
	for _, server := range s.DNS {
		out += "nameserver " + server + "\n"
	}
	return out
}

// Hosts is what a container's /etc/hosts says.
func (s Spec) Hosts() string {
	out := "# Written by vzcluster at each start.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n"
	for _, nic := range s.NICs {
		for _, a := range nic.Addresses {
			out += a.Addr().String() + "\t" + s.Hostname + "\n"
		}
	}
	return out
}

// Folder is one of the host that a container sees as its own.
type Folder struct {
	Source   string // on the host, or what a volume is called there that the host keeps
	Path     string // inside
	ReadOnly bool
	Shared   bool // it is the same storage on every host
	// Of a volume that moves: its limit in bytes (0: none), and an index that is unique in the cluster and selects
	// its device number.
	Size        int64
	DeviceIndex int
}

// Moves says whether it is a volume that the host keeps, and whose files move with the container.
func (f Folder) Moves() bool { return !filepath.IsAbs(f.Source) }

// Volumes is the folder of the volumes that a host keeps, beside those of its containers.
const Volumes = "volumes"

// FolderMount is where Roots mounts a container's folders, beside the given root.
func FolderMount(root string, index int) string {
	return filepath.Join(filepath.Dir(root), "folders", strconv.Itoa(index))
}

// Status is what the kernel says about a container.
type Status struct {
	Running bool
	Frozen  bool
	PID     int  // of the container's init in the host's pid namespace, 0 when not running
	Left    bool // it does not run, but was not taken down: whoever ended it did not live to do so
}

// Suspension says whether the memory of a container lies on its host's disk; empty: it does not.
type Suspension string

// The suspensions.
const (
	Suspended Suspension = "suspended" // it does, and nothing has run since
	Resuming  Suspension = "resuming"  // it is being used up
)

// End is how a container ended by itself; empty: nobody knows.
type End string

// The ends.
const (
	Rebooted End = "rebooted" // it wants to be started again
	Halted   End = "halted"   // it was switched off from inside
)

// Images keeps templates by digest as unpacked, read-only trees (uids unshifted).
type Images interface {
	// Path returns the unpacked tree of a template, or ErrNoTemplate.
	Path(digest string) (string, error)
}

// Cgroups owns the containers' cgroups; v1, hybrid and v2 have the same meaning.
type Cgroups interface {
	Freezer
	CgroupStats
	// Path is the cgroup path of a container, the same on every host ("/vz/101").
	Path(id int) string
	// Create makes the cgroup in every hierarchy, sets the limits and hands the delegated part to uid:uid.
	Create(id int, l Limits, uid uint32) error
	// Expect says that processes are about to enter the cgroup, which takes them less time then. It holds until the next Update or
	// Remove, and some seconds at most.
	Expect(id int)
	// Update changes limits, all or nothing.
	Update(id int, l Limits) error
	// Delegate hands the subtree that systemd inside manages to uid:uid.
	Delegate(id int, uid uint32) error
	// CPUs lists the CPUs that the container may use now, sorted.
	CPUs(id int) ([]int, error)
	// KillAll kills every process of the container with SIGKILL and returns when they are gone; frozen or not.
	KillAll(ctx context.Context, id int) error
	// Remove deletes the cgroup (idempotent).
	Remove(id int) error
}

// Freezer freezes and thaws the cgroups of containers.
type Freezer interface {
	// Hold asks for a freeze without waiting for it: what enters the cgroup from now on does not run.
	Hold(id int) error
	// Freeze freezes and returns when every process stands still; Thaw is its opposite.
	Freeze(ctx context.Context, id int) error
	Thaw(ctx context.Context, id int) error
	// Frozen reads the state back. Processes that were told to freeze and are about to stand still are waited for.
	Frozen(id int) (bool, error)
	// Freezer is the directory of the cgroup that freezes the container.
	Freezer(id int) string
}

// CgroupStats reads the processes and counters of cgroups.
type CgroupStats interface {
	// PIDs lists the processes of the container, sub-cgroups included, in the host's pid namespace.
	PIDs(id int) ([]int, error)
	// Usage says what the container uses now.
	Usage(id int) (Usage, error)
	// CPUTime is that part of it which is cheap to ask for, microseconds.
	CPUTime(id int) (int64, error)
	// Pressure says how long processes of the whole host have waited; nil: its kernel does not measure it.
	Pressure() *Pressure
	// Beans counts what the container uses, and how often it met a limit.
	Beans(id int) ([]Bean, error)
}

// Usage is what a container consumes.
type Usage struct {
	RAM      int64 `json:"ram"`       // bytes
	Own      int64 `json:"own"`       // of it what is no page cache: the memory of processes, bytes
	Limit    int64 `json:"-"`         // of RAM as the kernel enforces it, bytes; 0: none
	CPUUsec  int64 `json:"cpu_usec"`  // CPU time so far, microseconds
	PIDs     int64 `json:"pids"`      // processes and threads
	OOMKills int64 `json:"oom_kills"` // since the start
	// Since it came to this host, bytes.
	Read     int64     `json:"read"`
	Written  int64     `json:"written"`
	Reads    int64     `json:"reads"` // operations
	Writes   int64     `json:"writes"`
	Received int64     `json:"received"`
	Sent     int64     `json:"sent"`
	Pressure *Pressure `json:"pressure,omitempty"` // nil: the kernel does not measure it by container
}

// Pressure is how long some process has waited so far for a resource, microseconds.
type Pressure struct {
	CPU int64 `json:"cpu"`
	RAM int64 `json:"ram"`
	IO  int64 `json:"io"`
}

// Bean is one resource of a container, named and counted as user beancounters do. Without bounds Barrier and Limit are -1.
type Bean struct {
	Name     string `json:"name"`
	Held     int64  `json:"held"`
	MaxHeld  int64  `json:"maxheld"`
	Barrier  int64  `json:"barrier"`
	Limit    int64  `json:"limit"`
	Failures int64  `json:"failcnt"` // since the container was started here
}

// Beans whose failures mean something else than that no more was given.
const (
	BeanOOM  = "oomguarpages" // a process was killed for want of memory
	BeanCPU  = "cpuperiods"   // the CPU limit ended a period before its work
	BeanSoft = "softpages"    // it was slowed down above the soft limit of memory; only with such a limit, on v2
)

// ExecOptions say how to run a command inside.
type ExecOptions struct {
	Args    []string
	Env     []string
	User    string // "name", "uid", or either with ":group"; empty: root
	Dir     string // to begin in; empty: the user's home
	Session string // letters and digits that name the session, in the whole cluster; empty: any
	Attach  bool   // go on with the session, which runs already; ErrNoSession if it does not
	Keep    bool   // the command outlives its users, and goes on with the next one who names the session

	Signal <-chan os.Signal // are passed on to the command; nil: none
	TTY    bool             // it has a terminal; its output is all in Stdout
	Size   Size             // of the terminal
	Resize <-chan Size      // nil: it stays as it is
	Stdin  io.Reader        // nil: none
	Taken  func(n int)      // that many bytes more of Stdin are inside; 0: its end is known there. May be nil
	Stdout io.Writer
	Stderr io.Writer
}

// Console is the session of a container that needs no user.
const Console = "console"

// Size is that of a terminal; zero: unknown.
type Size struct{ Rows, Cols uint16 }

// Inside is the root of a container, whose files are read and written from outside. Paths mean what they mean inside: links
// never lead out of the root. Owners are those that the container sees.
type Inside interface {
	// Pack writes a file or folder as a tar archive, whose names begin with the path's last part.
	Pack(path string, w io.Writer) error
	// Unpack puts what is in a tar archive below a folder.
	Unpack(path string, archive io.Reader, o UnpackOptions) error
	// Edit changes accounts, the time zone and the resolver; if something is not there nothing is changed.
	Edit(e Edits) error
	// Find returns an error if nothing has the path, fs.ErrNotExist.
	Find(path string) error
	Close() error
}

// Edits are changes of files that all distributions have alike.
type Edits struct {
	Passwords map[string]string // hashes, as crypt(5) has them, by user
	Keys      map[string]string // lines of authorized_keys that are added, by user
	TimeZone  string            // "Europe/Berlin"; empty: stays
	// ResolvConf, Hostname and Hosts are the content of these files in /etc; empty: it stays.
	ResolvConf, Hostname, Hosts string
	Check                       bool // only whether it could be done
}

// Running is a process of a container, as its host sees it.
type Running struct {
	PID     int // on the host
	Inside  int // in the container
	State   string
	CPU     time.Duration // so far
	RAM     int64         // resident, bytes
	Threads int
	Command string
}

// UnpackOptions say how an archive becomes files of a container.
type UnpackOptions struct {
	Rename bool // a path that is no folder is the new name of what the archive begins with
	AsRoot bool // everything belongs to root, whoever it belonged to
}

// OCI starts, enters and ends containers.
type OCI interface {
	// Create makes the container's namespaces and returns the pid of its waiting init.
	Create(ctx context.Context, spec Spec, root, cgroup string) (pid int, err error)
	// Start lets the waiting init go.
	Start(ctx context.Context, id int) error
	// Status reports what is known of the container; an unknown one is simply not running.
	Status(id int) (Status, error)
	// Spawn starts a program inside, with a standard input and without output, as Args, Env, User and Dir say, and returns
	// its pid. It does not wait for its end.
	Spawn(ctx context.Context, id int, o ExecOptions, stdin *os.File) (pid int, err error)
	// Forget drops the runtime's own record of a container whose processes are gone (idempotent).
	Forget(id int) error
	// Volatile lists the folders of a root that must be there and empty when a container boots, outer ones first.
	Volatile() []Dir
	// Checkpoint describes a container with the given root to a checkpointer.
	Checkpoint(spec Spec, root, cgroup string) (binds []Bind, masked []string)
	// Prepare leaves what Create does for a container that is going to be restored, without a process.
	Prepare(spec Spec, root, cgroup string) error
	// Adopt makes a prepared record name the init that was restored.
	Adopt(id, pid int) error
}
