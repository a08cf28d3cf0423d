package runtime

import (
	"context"
	"errors"
	"io"
	"os"
	"strings"
)

// Checkpoint says what a checkpointer must know of a container besides its processes.
type Checkpoint struct {
	Root    string                // mount point of its root
	Binds   []Bind                // bind mounts inside, from the root itself or from the host
	Masked  []string              // files inside that are hidden behind /dev/null
	Cgroup  string                // its path in every hierarchy, seen from this host
	Freezer string                // directory of the cgroup that freezes it
	UID     uint32                // of its root, on this host
	PIDs    func() ([]int, error) // its processes now, as this host numbers them
	// CPUs returns the sorted numbers of the CPUs that it may use on this host. In a restore it also confines the
	// container to them.
	CPUs func() ([]int, error)
	// Pages, if not nil, takes the pages of a dump; they are not written to files then.
	Pages *Pages
	// Lazy says that a dump leaves out what a restore can do without, and that a restore hands over its processes
	// over a socket in the images folder instead of bringing that (post-copy).
	Lazy bool
}

// Pages takes the pages of a dump.
type Pages struct {
	// Serve speaks CRIU's page server protocol. It returns when all pages came, or with an error, which fails the dump.
	Serve func(criu io.ReadWriter) error
	// Marked says that CRIU may leave out pages that the kernel has not marked as written, of the processes that Serve says.
	Marked bool
}

// Dir is a folder of a container's root.
type Dir struct {
	Path string // below the root
	Mode os.FileMode
}

// Bind is a bind mount inside a container.
type Bind struct {
	Path   string // inside
	Source string // on this host
}

// RestoreHooks are called at the stages of a restore; an error from one of them kills the half-restored copy.
type RestoreHooks struct {
	// Namespaces is called when the namespaces exist: the NIC is plugged in from here on. Processes and mounts are made
	// meanwhile.
	Namespaces func(pid int) error
	// Connected is called before connections are restored: it returns when the NIC is there.
	Connected func() error
	// Mapped is called when the processes have all of their mappings: from here on their memory may be written from outside.
	Mapped func()
	// Restored is called when everything is restored and nothing runs yet: the cgroup is frozen here. What CRIU thinks
	// of an error is not to be relied upon: the caller reads the frozen state back.
	Restored func(pid int) error
}

// Checkpointer writes and restores the memory and kernel state of containers.
type Checkpointer interface {
	ProcessScanner
	// Dump writes a checkpoint of the frozen process tree under pid into the images directory and leaves the
	// processes as they were. Ready is called once all images are complete, some time before Dump returns. The frozen
	// state must be read back afterwards. ErrBroken means that the container cannot go on as it was.
	Dump(ct Checkpoint, pid int, images string, ready func()) error
	// Begin has a Dump with the same arguments come as far as it does without the processes, which still run. Settle ends it if no
	// Dump comes.
	Begin(ct Checkpoint, pid int, images string) error
	// Restore makes the processes of a checkpoint and returns the pid of their init. They enter the container's cgroup,
	// and do not run if that is frozen by then.
	Restore(ct Checkpoint, images string, h RestoreHooks) (int, error)
	// Ready starts what the next Dump of the processes under pid, or, if that is zero, the next Restore, with these images needs, so
	// that it need not wait for a program to start. Settle ends it if neither comes.
	Ready(images string, pid int) error
	// Settle returns when no Dump or Restore with these images, begun by a caller that died, is under way any more.
	Settle(ctx context.Context, images string) error
	// Warm has the kernel's abilities probed now, so that no migration waits for it.
	Warm(ctx context.Context) error
	// Version is 10000*major + 100*minor + patch; an error when there is none that can be used.
	Version() (int, error)
	// Waits returns an empty record of the waits of one container.
	Waits() Waits
}

// ProcessScanner finds the state of processes that affects a checkpoint.
type ProcessScanner interface {
	// Infected says whether a dump that was cut off has left something of itself in one of these processes.
	Infected(pids []int) bool
	// Scan reads what a checkpoint of these processes would meet. They must not be frozen.
	Scan(init int, pids []int) (Scan, error)
	// Outsiders returns those of the processes that were started from outside: a checkpoint would lose them
	// without a word. It is quick, and right for frozen processes too.
	Outsiders(init int, pids []int) []Process
	// Databases returns those of the processes that have an SQLite database open, with only PID, Name, Unit and
	// Databases set. The processes may be frozen.
	Databases(init int, pids []int) []Process
	// Sharing counts the copy-on-write pages of running or frozen processes. If a cheap upper bound is at most
	// tolerance bytes, it returns that bound.
	Sharing(pids []int, tolerance int64) Sharing
	// Connecting says whether a connection over a unix socket waits to be accepted in the network namespace of init, or a message
	// that says who sent it waits to be read by one of the processes: neither can be dumped. The same goes for a socket
	// or a locked file in transit, and for a datagram with a sender address. It is quick; the processes must be frozen.
	// It also reports a process that has too few free file descriptors, as sshd has while a client authenticates.
	Connecting(init int, pids []int) (bool, error)
	// Watching finds the queues of inotify that these running processes read. Unread says quickly, when they are frozen, whether
	// events wait in one: those would be lost.
	Watching(pids []int) (unread func() bool)
}

// Waits hides a freeze and a dump from threads that are blocked in a system call. Without it, sleep, poll, epoll_wait
// and similar calls return EINTR.
type Waits interface {
	// Note records the timed waits of running processes. Call it just before each freeze, and Frozen just after it.
	Note(pids []int)
	Frozen()
	// Save stores the record with a checkpoint, for Restore.
	Save(images string) error
	// Thaw calls thaw for frozen processes and makes their interrupted waits continue. It returns the error of thaw.
	// A wait that was not noted starts again with its whole timeout.
	Thaw(pids []int, thaw func() error) error
}

// Process is what the kernel shows of one of a container's processes that matters for a checkpoint.
type Process struct {
	PID        int
	Name       string
	Unit       string            // systemd unit inside, "" if unknown
	Foreign    bool              // its parent is outside of the container: it was started by exec
	Namespaces map[string]string // kind -> identity
	Files      []File            // what its descriptors are
	Mapped     []string          // what its memory is mapped from, where that is no plain file
	Databases  []Database        // SQLite databases that it has open or mapped
	Obstacles  []Obstacle        // state that a checkpoint would lose without an error
	Traced     bool              // a debugger is attached to it
	Stopped    bool              // some of its threads are stopped, others are not
	Headless   bool              // its first thread has ended, others have not
	Sealed     bool              // the first code in its memory is shared and cannot be written to, where CRIU would begin
	Stuck      bool              // it waits in the kernel and cannot be interrupted
	AtLimit    bool              // its RLIMIT_NOFILE leaves too few file descriptors for a dump
	Borrowing  bool              // it has /dev/tty open, and others have that terminal too
	New        bool              // it has begun within the last seconds, and may not be yet what it is going to be
}

// Obstacle describes, for a user, state of a process that a checkpoint cannot keep.
type Obstacle struct{ What, Remedy string }

// File is one descriptor of a process, or several that are the same.
type File struct {
	Target   string // what the kernel says it points to
	Protocol string // of a socket, as the kernel names it ("TCP", "NETLINK")
	Device   string // of a device file: "char 10:229", "block 8:0"
	Detached bool   // its file system is mounted nowhere in the container
	Outside  bool   // it stands for a process that is not the container's, or for a single thread
	Unread   bool   // a socket in which something waits that cannot be dumped, and nobody reads it
	Events   bool   // of inotify wait in it
	Packets  bool   // a pipe in packet mode (O_DIRECT)
	Thread   bool   // a file in /proc/PID/task/TID of a thread other than the first
	Counting bool   // an eventfd that was made as a semaphore
}

// Scan is a container as a checkpoint will find it.
type Scan struct {
	Init      int // pid
	Processes []Process
	Mounts    []Mount  // of all its mount namespaces
	Network   []string // what it has made in its network that cannot be moved
	Memory    Footprint
	Queues    []string // names of its POSIX message queues
	// Waiting counts connections that the kernel has accepted and no process has taken yet, and those whose peer has not confirmed
	// yet. The kernel goes through the sockets of the whole host for it. Nil: there are none.
	Waiting func() (unaccepted, halfOpen int)
}

// Mount is a file system mounted inside a container.
type Mount struct {
	Path, Type string
	New        bool // only a process that is new has it
}

// ErrLetGo is part of the error of a restore whose processes were not held at its end. They may have written to their files, which
// the images do not know: those must not be restored again.
var ErrLetGo = errors.New("the copy may have run for a moment")

// ErrFilesChanged is part of the error of a restore after which a path in the container does not refer to the same file as
// before. The restore must not be repeated on these files.
var ErrFilesChanged = errors.New("files of the container changed during the restore")

// DeletedFileImage begins the names of the images that hold the contents of deleted files in the root and in volumes. Their
// size does not depend on the container's memory.
const DeletedFileImage = "vz-deleted-"

// ErrDumpFailed and ErrRestoreFailed mark failures that the container's state has probably caused, so that another try would
// fail too. A full disk, a killed CRIU and a broken connection are not marked.
var (
	ErrDumpFailed    = errors.New("the dump failed")
	ErrRestoreFailed = errors.New("the restore failed")
)

// CheckpointFailure returns the line of an error message that begins with ErrDumpFailed or ErrRestoreFailed, or "" if there is
// none. It takes text because the error may come from another host.
func CheckpointFailure(message string) string {
	for _, mark := range []error{ErrDumpFailed, ErrRestoreFailed} {
		if i := strings.Index(message, mark.Error()); i >= 0 {
			line, _, _ := strings.Cut(message[i:], "\n")
			return line
		}
	}
	return ""
}
