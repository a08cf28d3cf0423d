package runtime

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Checkpoint describes a container to a Checkpointer.
type Checkpoint struct {
	Root    string                // mount point of its root
	Binds   []Bind                // bind mounts inside, from the root itself or from the host
	Shared  []string              // mount points of the directories that all hosts share
	Masked  []string              // files inside that are hidden behind /dev/null
	Cgroup  string                // its path in every hierarchy, seen from this host
	Freezer string                // directory of the cgroup that freezes it
	UID     uint32                // host uid of the container's root user
	PIDs    func() ([]int, error) // lists its processes by host pid
	// CPUs returns the sorted numbers of the CPUs that it may use on this host. In a restore it also confines the
	// container to them.
	CPUs func() ([]int, error)
	// Devices provides the numbers of its tmpfs file systems.
	Devices TmpfsDevices
	// Pages, if not nil, receives the pages of a dump instead of the image files.
	Pages *Pages
	// Lazy selects post-copy. A dump omits the pages that a restore does not need at once. A restore passes its
	// processes to the listener on a socket in the images directory, which supplies those pages.
	Lazy bool
	// Trial marks a restore whose processes never run, and whose files are discarded afterwards.
	Trial bool
}

// Hierarchy returns the mount point of the cgroup hierarchy that freezes the container.
func (c Checkpoint) Hierarchy() string { return strings.TrimSuffix(c.Freezer, c.Cgroup) }

// Pages receives the memory pages of a dump.
type Pages struct {
	// Serve implements CRIU's page server protocol. It returns after the last page. An error fails the dump.
	Serve func(criu io.ReadWriter) error
}

// Dir is a directory in a container's root.
type Dir struct {
	Path string // relative to the root
	Mode fs.FileMode
}

// Bind is a bind mount inside a container.
type Bind struct {
	Path   string // in the container
	Source string // on this host
}

// RestoreHooks are called at the stages of a restore. An error from a hook kills the partly restored copy.
type RestoreHooks struct {
	// Namespaces is called once the namespaces exist, so that the NICs can be plugged in while CRIU creates processes
	// and mounts.
	Namespaces func(pid int) error
	// Connected is called before connections are restored. It must wait until the NICs exist.
	Connected func() error
	// Firewall is called when all sockets exist and before they send. It must restore the container's own firewall.
	Firewall func(pid int) error
	// Restored is called when everything is restored and nothing runs yet. It must freeze the cgroup. CRIU does not
	// reliably act on its error, so the caller must check the frozen state afterwards.
	Restored func(pid int) error
}

// StepTime says how long one step of a dump or a restore took. Steps overlap with each other and with CRIU.
type StepTime struct {
	Name string
	Took time.Duration
}

// Checkpointer writes and restores the memory and kernel state of containers.
type Checkpointer interface {
	ProcessScanner
	// HoldConnections starts a hold in the network namespaces of a container's processes.
	HoldConnections(init int, pids []int) (ConnectionHold, error)
	Stager
	TmpfsCopier
	CheckpointCloner
	// Dump writes a checkpoint of the frozen process tree under pid to the images directory and leaves the processes
	// unchanged. It calls ready once the images are complete, some time before it returns. The caller must check
	// afterwards that the container is still frozen. ErrBroken means that the container cannot resume.
	Dump(ct Checkpoint, pid int, images string, ready func()) ([]StepTime, error)
	// Begin does the part of a Dump with the same arguments that is possible while the processes still run. WaitForCRIU
	// cancels it if no Dump follows.
	Begin(ct Checkpoint, pid int, images string) error
	// Restore recreates the processes of a checkpoint and returns the pid of their init. They enter the container's
	// cgroup and do not run if it is frozen by then.
	Restore(ct Checkpoint, images string, h RestoreHooks) (int, []StepTime, error)
	// Ready starts CRIU in advance for the next Dump of the processes under pid or, if pid is 0, for the next Restore.
	// WaitForCRIU stops it if neither follows.
	Ready(images string, pid int) error
	// WaitForCRIU waits until no Dump or Restore uses these images, including one that a dead agent started.
	WaitForCRIU(ctx context.Context, images string) error
	// Warm probes the kernel's features in advance, so that no migration waits for that.
	Warm(ctx context.Context) error
	// Version returns CRIU's version as 10000*major + 100*minor + patch, or an error if CRIU is unusable.
	Version() (int, error)
	// Waits returns an empty record of the blocked system calls of one container.
	Waits() Waits
}

// ScanRequest names all processes of a container.
type ScanRequest struct {
	Init   int
	PIDs   []int
	Shared []string // mount points of the directories that all hosts share
	// Tolerance is in bytes. If a cheap upper bound of the copy-on-write pages is at most this, the scan reports that
	// bound in Scan.Memory.Sharing, and does not count them.
	Tolerance int64
}

// ProcessScanner finds the state of processes that affects a checkpoint.
type ProcessScanner interface {
	// Infected reports whether an interrupted dump has left CRIU's parasite code in one of the processes.
	Infected(pids []int) bool
	// Scan reads the state that a checkpoint would have to save. The processes must not be frozen.
	Scan(r ScanRequest) (Scan, error)
	// KernelNeeds returns the sorted features of newer kernels that the processes use, such as "MAP_DROPPABLE".
	KernelNeeds(pids []int) ([]string, error)
	// Inventory is the cheap part of Scan: the processes with their files, the mounts, and the sharing of pages.
	Inventory(r ScanRequest) (Scan, error)
	// ExecProcesses returns the processes that were started from outside, which a checkpoint would silently lose. It is
	// fast, and the processes may be frozen.
	ExecProcesses(init int, pids []int) []Process
	// Recheck is the part of Scan that is repeated for frozen processes. It has the sharing of pages, and the processes
	// that use an SQLite database or a TmpfsFile, with only PID, Name, Unit, Databases and TmpfsFiles set.
	Recheck(r ScanRequest) (Scan, error)
	// Unsettled reports whether frozen processes are in a transient state that cannot be dumped, such as a vfork, a
	// unix connection that is not accepted yet, an unread message with credentials, or too few free file descriptors.
	// It is fast.
	Unsettled(init int, pids []int) (bool, error)
	// HasNested reports whether frozen processes have nested containers, overlays or further networks.
	HasNested(init int, pids []int) (bool, error)
	// Watching finds the inotify and fanotify queues of running processes. Once they are frozen, unread quickly reports
	// whether a queue that they usually read has pending events, which fail a dump.
	Watching(pids []int) (unread func() bool)
	// Quiesce prepares frozen processes for the last copy of their memory and disks. It clears the process IDs that
	// systemd has cached, and waits for AIO reads and writes. It fails after some seconds.
	Quiesce(pids []int) error
}

// ConnectionHold keeps new TCP connections away from a container, on a kernel that cannot restore those that no process
// has accepted. On other kernels it does nothing.
type ConnectionHold interface {
	// Pending reports whether the container still has such a connection.
	Pending() bool
	// Release ends the hold. A hold also ends by itself after some seconds.
	Release() error
}

// Waits hides a freeze and a dump from threads that are blocked in a system call. Without it, sleep, poll, epoll_wait
// and similar calls return EINTR.
type Waits interface {
	// Record records the timed waits of running processes. Call it just before each freeze, and Frozen just after it.
	Record(pids []int)
	Frozen()
	// Save makes the threads of a checkpoint continue their waits. Call it when the dump has written its images.
	Save(images string) error
	// Thaw calls thaw for frozen processes and makes their interrupted waits continue. It returns the error of thaw. A
	// wait that was not recorded restarts with its full timeout.
	Thaw(pids []int, thaw func() error) error
}

// Process holds the properties of a container's process that affect a checkpoint.
type Process struct {
	PID        int // on the host
	GuestPID   int // as ps shows it in the container; 0 if it is outside of its PID namespace
	Name       string
	Unit       string            // systemd unit inside, "" if unknown
	Foreign    bool              // started by exec: its parent is outside of the container
	Namespaces map[string]string // kind -> identity
	Files      []File            // open file descriptors; one may stand for others of its kind
	Mapped     []string          // sources of its mappings, other than regular files
	Databases  []Database        // SQLite databases that it has open or mapped
	TmpfsFiles []TmpfsFile       // the one with the highest inode number in each tmpfs
	Obstacles  []Obstacle        // state that a checkpoint would lose without an error
	Traced     bool              // a debugger in the container is attached to it
	Held       bool              // CRIU or vzcluster is attached to it
	Stopped    bool              // some of its threads are stopped, others are not
	Headless   bool              // its main thread has exited, others have not
	Stuck      bool              // in uninterruptible sleep
	AtLimit    bool              // its RLIMIT_NOFILE leaves too few file descriptors for a dump
	New        bool              // started within the last seconds, so its state may be transient

	// StartTimeLibrary names a library that it uses and that identifies processes by their start time, if any.
	StartTimeLibrary string
	// SharedUDPPort is a port, other than that of DNS, whose clients SO_REUSEPORT spreads over several sockets, or 0.
	SharedUDPPort uint16
	// Generator names a library that it uses and that may repeat its random numbers after each restore, if any.
	Generator string
	HasTUN    bool   // it has a TUN or TAP device open; only set for an Origin
	Nested    string // the name of the nested container that it runs in, if that is known
}

// Label names the process for the container's user, as in "12 nginx".
func (p Process) Label() string { return strconv.Itoa(cmp.Or(p.GuestPID, p.PID)) + " " + p.Name }

// Obstacle describes, for a user, state of a process that a checkpoint cannot keep.
type Obstacle struct{ What, Remedy string }

// File is a file descriptor of a process, or several identical ones.
type File struct {
	Target   string // link target in /proc/PID/fd
	Protocol string // of a socket, as the kernel names it ("TCP", "NETLINK")
	Device   string // of a device file: "char 10:229", "block 8:0"
	Detached bool   // its file system is not mounted in the container
	Outside  bool   // refers to a process outside of the container, or to a single thread
	Unread   bool   // a socket with pending data that cannot be dumped and that nothing reads
	Events   bool   // has inotify or fanotify events that nothing reads
	Packets  bool   // a pipe in packet mode (O_DIRECT)
	Thread   bool   // a file in /proc/PID/task/TID of a thread other than the first
	Counting bool   // an eventfd in semaphore mode, on a kernel whose fdinfo does not show that
	OnlyPath bool   // O_PATH of a socket's file, a pipe or a pseudo-terminal, which a restore creates anew
}

// Scan describes the state of a container that a checkpoint has to save.
type Scan struct {
	Init          int // pid
	Processes     []Process
	Mounts        []Mount  // of all its mount namespaces
	Network       []string // network objects that cannot be migrated
	Memory        Footprint
	Queues        []string // names of its POSIX message queues
	KernelNeeds   []string // see ProcessScanner.KernelNeeds
	Renumbered    []string // mount points of each tmpfs whose inode counter has passed MaxTmpfsInode
	RuntimeIsBusy bool     // runc or crun runs in it, so that its blockers may pass
}

// Mount is a file system mounted inside a container.
type Mount struct {
	Path, Type string
	New        bool // only newly started processes have it
}

// ErrCopyRan marks a restore whose processes were not frozen at its end. They may have changed their files, so the
// images must not be restored again.
var ErrCopyRan = errors.New("the copy may have run for a moment")

// ErrNoRestoreSpace marks a restore from disk that has not begun, and can succeed when the host has more space.
var ErrNoRestoreSpace = errors.New("the host lacks space for the restore")

// ErrFilesChanged is part of the error of a restore after which a path in the container does not refer to the same file
// as before. The restore must not be repeated on these files.
var ErrFilesChanged = errors.New("files of the container changed during the restore")

// ChangedFilesError lists the files in volumes and host directories that saved processes have open and that have
// changed since. Those processes must not continue: a database would write its old pages over newer ones.
type ChangedFilesError []string

func (e ChangedFilesError) Error() string {
	const shown = 3
	list := strings.Join(e[:min(len(e), shown)], ", ")
	if len(e) > shown {
		list += fmt.Sprintf(" and %d more", len(e)-shown)
	}
	return "the saved processes have files open that have changed since (" + list + ")"
}

// DeletedFileImage is the name prefix of the images that hold deleted files of the root and of volumes. Their size does
// not depend on the container's memory.
const DeletedFileImage = "vz-deleted-"

// ErrDumpFailed and ErrRestoreFailed mark failures that the container's state has probably caused, so that another try
// would fail too. A full disk, a killed CRIU and a broken connection are not marked.
var (
	ErrDumpFailed    = errors.New("the dump failed")
	ErrRestoreFailed = errors.New("the restore failed")
)

// ErrTrialFailed reports that a checkpoint was discarded, because it could not be restored.
var ErrTrialFailed = errors.New("a trial restore of its memory failed")

// TrialError returns ErrTrialFailed with a cause, in one line. It does not wrap the cause, which is about the trial's
// own files and processes.
func TrialError(cause error) error {
	text := strings.ReplaceAll(cause.Error(), ErrRestoreFailed.Error()+": ", "")
	lines := slices.Compact(strings.Split(text, "\n"))
	return fmt.Errorf("%w: %s", ErrTrialFailed, strings.Join(lines, "; "))
}

// IsTrialFailure reports whether an error message, which may come from another host, is that of ErrTrialFailed.
func IsTrialFailure(message string) bool { return strings.Contains(message, ErrTrialFailed.Error()) }

// CheckpointFailure returns the line of an error message that begins with ErrDumpFailed, ErrRestoreFailed or
// ErrTrialFailed, or "" if there is none. It takes text because the error may come from another host.
func CheckpointFailure(message string) string {
	for _, mark := range []error{ErrTrialFailed, ErrDumpFailed, ErrRestoreFailed} {
		if i := strings.Index(message, mark.Error()); i >= 0 {
			line, _, _ := strings.Cut(message[i:], "\n")
			return line
		}
	}
	return ""
}
