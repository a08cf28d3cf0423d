// Package process keeps the state of processes that CRIU drops or changes without an error, such as socket options,
// peer credentials, locks and CPU affinity. Capture reads it from frozen processes, a file in the checkpoint carries
// it, and Apply sets it on the restored processes. Check finds the state that cannot be kept.
//
// The one rule for callers: the processes must not run during Capture or Apply.
package process

import (
	"errors"
	"fmt"
	"net/netip"
	"unsafe"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netfilter"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/netlinkack"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// stateImage holds the state. A socket takes about 100 bytes of it.
var stateImage = checkpoint.File[state]{
	Name:     "vz-procstate.img",
	Limit:    64 << 20,
	Required: true,
	Mode:     0o644,
	Encoding: checkpoint.StrictJSON[state](),
	Validate: state.validate,
}

// Container describes the processes to read or to change.
type Container struct {
	PIDs    []int  // all of its processes, in the caller's pid namespace
	UIDBase uint32 // host id of its root user and root group
	// CPUs returns the CPUs that the container may use on this host. Apply calls it only if a thread is pinned,
	// and Check never does.
	CPUs   func() ([]int, error)
	Shared []string // the mount points of its shared directories; Apply ignores them
	// Layouts are the current mappings of the processes. If nil, the checks read them.
	Layouts proc.Layouts
	// Spent is the part of budget.Memory that the caller of Check keeps for the container, in bytes.
	Spent int
}

// state is the content of the image. All ids in it are those that the container sees.
type state struct {
	CPUs      []int       `json:"cpus,omitempty"` // that the container could use
	Processes []process   `json:"processes"`
	IPC       ipcSettings `json:"ipc,omitzero"`
}

type process struct {
	PID            int          `json:"pid"`
	CoredumpFilter uint32       `json:"coredump_filter"`
	Threads        []thread     `json:"threads"`
	Files          []file       `json:"files,omitempty"`
	Locks          []lock       `json:"locks,omitempty"`
	MappedLocks    []mappedLock `json:"mapped_locks,omitempty"`
	// It is the first process of a further network namespace whose loopback interface is down.
	LoopbackDown bool        `json:"loopback_down,omitempty"`
	OneShots     []oneShots  `json:"one_shots,omitempty"`
	QuietFIFOs   []int       `json:"quiet_fifos,omitempty"`  // descriptors of readers that see no hang-up
	NextWatches  map[int]int `json:"next_watches,omitempty"` // by the descriptor of inotify
	IPC          ipcSettings `json:"ipc,omitzero"`           // if it is the first process of a further IPC namespace
	// ChildrenBeside is the init of the nested PID namespace in which it starts its children, if it is outside of that.
	ChildrenBeside int `json:"children_beside,omitempty"`
	hidden
	pending

	host int // its pid on this host, once Apply has found it
}

// file is a socket or a pipe. One that several descriptors share is listed once.
type file struct {
	FD         int               `json:"fd"`
	UID        uint32            `json:"uid,omitempty"`
	GID        uint32            `json:"gid,omitempty"`
	Options    map[string][]byte `json:"options,omitempty"`    // by name; values as getsockopt returns them
	Interfaces map[string]string `json:"interfaces,omitempty"` // options whose value is a network interface
	Groups     []membership      `json:"groups,omitempty"`
	Portless   netip.Addr        `json:"portless,omitzero"` // the peer of an IP socket, if its port is 0
	Peer       *identity         `json:"peer,omitempty"`
	Failure    tcp.Failure       `json:"failure,omitempty"` // pending on a TCP socket
	Reset      bool              `json:"reset,omitempty"`   // ECONNRESET is pending on a unix socket
	Locks      queuedLocks       `json:"locks,omitempty"`
	Pipes      queuedPipes       `json:"pipes,omitempty"`

	Unaccepted []waitingConnection `json:"unaccepted,omitempty"` // of a unix listener

	// Finish sets these.
	IncomingCPU int                `json:"incoming_cpu,omitempty"` // SO_INCOMING_CPU of a TCP connection
	Netfilter   netfilter.Bindings `json:"netfilter,omitzero"`
	Ack         *netlinkack.Ack    `json:"ack,omitempty"`
}

// size estimates the memory of f, in bytes.
func (f *file) size() int {
	const perOption, perEntry = 96, 64
	size := int(unsafe.Sizeof(*f)) + perEntry*(len(f.Groups)+len(f.Locks)+len(f.Pipes))
	for _, value := range f.Options {
		size += perOption + len(value)
	}
	return size
}

func (s *state) save(images string) error {
	err := stateImage.Write(images, *s)
	if errors.Is(err, checkpoint.ErrTooLarge) {
		return fmt.Errorf("it takes more than %d MiB; close some sockets, or migrate with --offline",
			stateImage.Limit>>20)
	}
	return err
}

// validate checks state that may come from another host. Apply acts on it as the host's root.
func (s state) validate() error {
	if err := validateCPUs(s.CPUs); err != nil {
		return err
	}
	for _, p := range s.Processes {
		if err := p.validate(); err != nil {
			return fmt.Errorf("process %d: %w", p.PID, err)
		}
	}
	return nil
}

func (p process) validate() error {
	for _, t := range p.Threads {
		if err := t.validate(); err != nil {
			return fmt.Errorf("thread %d: %w", t.TID, err)
		}
	}
	for _, f := range p.Files {
		if err := f.validate(); err != nil {
			return fmt.Errorf("descriptor %d: %w", f.FD, err)
		}
	}
	return errors.Join(p.hidden.validate(), p.pending.validate())
}

func (f file) validate() error {
	for _, m := range f.Groups {
		if err := m.validate(); err != nil {
			return err
		}
	}
	for _, c := range f.Unaccepted {
		if err := c.validate(); err != nil {
			return err
		}
	}
	if f.Peer != nil {
		if err := f.Peer.validate(); err != nil {
			return err
		}
	}
	return errors.Join(validateIDs(f.UID, f.GID), validateOptions(f))
}

func validateIDs(ids ...uint32) error {
	for _, id := range ids {
		if id >= runtime.UIDs {
			return fmt.Errorf("the id %d is outside of the container's range", id)
		}
	}
	return nil
}

// innerID translates a user or group id of the host. It reports whether the container has that id.
func (c Container) innerID(host uint32) (uint32, bool) {
	if host < c.UIDBase || host-c.UIDBase >= runtime.UIDs {
		return 0, false
	}
	return host - c.UIDBase, true
}
