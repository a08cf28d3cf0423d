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
	Disk      Space // of the private layer; what of it is enforced, Storage.Traits says
}

// Space is an amount of disk.
type Space struct {
	Bytes int64
	Files int64 // and directories, links: inodes
}

// DiskUsage is what a directory of a Storage takes.
type DiskUsage struct {
	Space
	Own int64 // bytes on the host that are free when it is gone: what it shares with its copies does not count
}

// Storage keeps directories that may have a limit: the private layers of containers, and their snapshots. It does not look
// into them.
type Storage interface {
	// Create makes an empty directory with a limit (zero: none) that only root may enter, and opens it. One that exists is
	// opened and left as it is.
	Create(dir string, limit Space) error
	// Close lets go of what an open directory takes besides disk (idempotent). Its files are not seen until Create.
	Close(dir string) error
	// Limit changes the limit of an open directory; zero: it has none, and no room of its own on the host's disk. Live says that a
	// container uses it. What cannot be is refused and changes nothing: less than is in use, more than the disk has, or what this storage can
	// do only for a stopped container.
	Limit(dir string, limit Space, live bool) error
	// Look opens a directory for reading, whether it is open or not. What that takes goes with the last file that is opened there.
	Look(dir string) (*os.File, error)
	// Usage measures a directory, open or not.
	Usage(dir string) (DiskUsage, error)
	// Full returns ErrOwnDisk or ErrOwnFiles if an open directory has reached a limit of its own, or is about to: who finds no room
	// in it need not look at the host's disk. Exactly: it waits until the disk has all that was written; without it that of the last
	// seconds may not count.
	Full(dir string, exactly bool) error
	// Copy makes a new directory like another one, with its limit: all of it or nothing. It is open afterwards. Who writes
	// into the original meanwhile may be seen in part.
	Copy(from, to string) error
	// Rename gives a directory another name, which must be free but for an empty directory; it is open afterwards.
	Rename(from, to string) error
	// Exchange gives two directories each other's names: both or none, also if the process dies. The first is open afterwards.
	Exchange(dir, with string) error
	// Remove closes and deletes (idempotent).
	Remove(dir string) error
	Traits() StorageTraits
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
	Limits     Limits
	NICs       []NIC
	Folders    []Folder // of the host, that it has besides its root
	Devices    []string // files of the host's devices that it may use, by the same names
	Nesting    bool     // it may have containers inside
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

// Roots makes and removes container roots: an overlay of the template below and the container's private layer above,
// mounted with the container's uid range by idmapped mounts, so that both are unshifted on disk.
type Roots interface {
	Directories
	// Create makes an empty private layer for a container (idempotent).
	Create(id int) error
	// Mount mounts the root and returns its path; mounting a mounted root returns the path again.
	Mount(ctx context.Context, spec Spec, template string) (string, error)
	// Personalize gives a mounted root what must be its own: hostname, hosts, resolv.conf, and at the first start
	// machine-id and ssh host keys. It never follows a link out of the root.
	Personalize(spec Spec, root string) error
	// Unmount unmounts the root, the one that is shown too (idempotent). Mounted says whether it is mounted.
	Unmount(id int) error
	Mounted(id int) bool
	// Show mounts the root of a container that does not run for people on its host, or read-only what a snapshot has saved,
	// and returns where (idempotent). Until Hide nothing else can use the layer, but Unmount and Remove take the root away.
	Show(id int, template, snapshot, saved string) (string, error)
	// Hide unmounts it (idempotent); what is in use is refused.
	Hide(id int, snapshot string) error
	// Limit gives a private layer a limit, live too; it makes the layer when there is none. What cannot be is refused and
	// changes nothing.
	Limit(id int, limit Space) error
	// Usage measures a private layer.
	Usage(id int) (DiskUsage, error)
	SavedUsage(saved string) (DiskUsage, error) // of a layer that Save has made, or of a plain folder like it
	// Full says as Storage does whether a private layer, or one that Next has made, has reached a limit of its own.
	Full(id int, exactly bool) error
	// Save copies the private layer into a new directory below the containers'; at once where the storage makes instant
	// copies. Open makes such a copy's files seen and returns their folder, Discard deletes it (idempotent).
	Save(id int, to string) error
	Open(saved string) (string, error)
	Discard(saved string) error
	// Branch copies a saved layer, or the parent of a Layer, into a new one without a limit.
	Branch(from, to string) error
	// Storage says what keeps the layers.
	Storage() StorageTraits
	// Next makes the layer that Exchange is to put in the place of the private one, and returns the folder of its files.
	// Where the storage makes instant copies it is a copy of a saved layer, or of the parent of another container's Layer, and
	// copied says so; else it is empty.
	Next(id int, from string, limit Space) (upper string, copied bool, err error)
	// DropNext deletes it (idempotent).
	DropNext(id int) error
	// Exchange puts it in place; a crash leaves the one or the other. The root must not be mounted.
	Exchange(id int) error
	// Layer returns the private layer's directory ("upper" of the overlay).
	Layer(id int) string
	// Look opens it for reading, also if nothing else uses it, and leaves nothing mounted; fs.ErrNotExist when there is none.
	Look(id int) (*os.File, error)
	// Reset removes the overlay's work directory contents, needed after the layer was written from outside.
	Reset(id int) error
	// Remove unmounts and deletes root and layer (idempotent).
	Remove(id int) error
	// Park removes the root, but puts the layer aside as it is. What was aside before is deleted. What is aside is
	// deleted when the next process begins.
	Park(id int) error
	// Unpark makes the layer that is aside the container's again, as it is. Before it is mounted, overlay's notes of origin must
	// be taken from its files, and Reset must follow.
	Unpark(id int) error
	// DropParked deletes the layer that is aside (idempotent).
	DropParked(id int) error
	// Volume returns the folder of a volume that this host keeps, which is made when there is none; Volumes lists them.
	Volume(name string) (string, error)
	Volumes() ([]string, error)
	// DropVolume takes one away at once; rest deletes its files.
	DropVolume(name string) (rest func() error, err error)
}

// Cgroups owns the containers' cgroups; v1, hybrid and v2 have the same meaning.
type Cgroups interface {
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
	// Hold asks for a freeze without waiting for it: what enters the cgroup from now on does not run.
	Hold(id int) error
	// Freeze freezes and returns when every process stands still; Thaw is its opposite.
	Freeze(ctx context.Context, id int) error
	Thaw(ctx context.Context, id int) error
	// Frozen reads the state back. Processes that were told to freeze and are about to stand still are waited for.
	Frozen(id int) (bool, error)
	// Freezer is the directory of the cgroup that freezes the container.
	Freezer(id int) string
	// PIDs lists the processes of the container, sub-cgroups included, in the host's pid namespace.
	PIDs(id int) ([]int, error)
	// CPUs lists the CPUs that the container may use now, sorted.
	CPUs(id int) ([]int, error)
	// KillAll kills every process of the container with SIGKILL and returns when they are gone; frozen or not.
	KillAll(ctx context.Context, id int) error
	// Remove deletes the cgroup (idempotent).
	Remove(id int) error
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
