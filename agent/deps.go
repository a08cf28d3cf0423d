package agent

import (
	"context"
	"io"
	"log/slog"
	"net"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/image"
)

// Engine makes one host's containers real.
type Engine interface {
	Keeper
	ownership.Engine
	// Setup prepares the host: bridge, cgroup parent (idempotent).
	Setup(ctx context.Context) error
	// Start prepares root, cgroup and network and starts the container; nil when it runs already.
	Start(ctx context.Context, spec runtime.Spec) error
	// Stop asks init to end, kills what is left after timeout, and frees mounts, cgroup and NIC; it keeps the layer.
	// Stopping what does not run frees what is left of it.
	Stop(ctx context.Context, id int, timeout time.Duration) error
	// Kill ends every process at once and leaves the rest to Stop.
	Kill(ctx context.Context, id int) error
	// Suspend writes the memory of a running container to disk and ends its processes; Start lets it go on. After an error
	// it runs as before; runtime.ErrBroken: it cannot. Idempotent.
	Suspend(ctx context.Context, spec runtime.Spec) error
	// EndSessions ends what others have started in a container from outside; what Exec has started can be checkpointed.
	EndSessions(ctx context.Context, id int) error
	// Suspension says whether the memory of a container lies on disk.
	Suspension(id int) (runtime.Suspension, error)
	// DropMemory deletes the memory of a container that does not run (idempotent).
	DropMemory(ctx context.Context, id int) error
	// End is the first half of a Stop: nothing runs any more, and the root, which Root returns, is still mounted.
	End(ctx context.Context, id int, timeout time.Duration) error
	Root(ctx context.Context, spec runtime.Spec) (string, error)
	// Show mounts the root of a container that does not run, or read-only the layer that a snapshot has saved, for people on
	// this host, and returns where; Hide takes it away, and refuses what is in use (both idempotent).
	Show(spec runtime.Spec, snapshot, saved string) (string, error)
	Hide(id int, snapshot string) error
	// Volumes lists the volumes that this host keeps, VolumeSize measures one.
	VolumeSize(name string) (bytes int64, err error)
	Volumes() ([]string, error)
	// DiskUsage measures the private layer.
	DiskUsage(id int) (runtime.DiskUsage, error)
	// Blame marks an error of a full disk if it is the container's own that is full, before anything is cleaned up.
	Blame(id int, err error) error
	// Update changes the limits of a running container, all or nothing.
	Update(id int, l runtime.Limits) error
	// Connect makes the NICs of a running container these (idempotent). What was done before an error stays.
	Connect(id int, nics []runtime.NIC) error
	// Flushed says whether somebody has taken the host's rules for containers away since the last call. Each running container
	// needs a Connect then, and the host a Reach.
	Flushed(ctx context.Context) (bool, error)
	// Reach tells the host's network where containers are, and which ports lead to them (idempotent).
	Reach(r runtime.Reach) error
	// SetHostname has a running container call itself by the name in its specification.
	SetHostname(ctx context.Context, spec runtime.Spec) error
	// Status says what the kernel knows; an unknown container is simply not running.
	Status(id int) (runtime.Status, error)
	// List returns the CTIDs that leave any trace on this host: a layer, a cgroup.
	List() ([]int, error)
	// WaitEnd returns when the container's init has ended, and how, or the context's error.
	WaitEnd(ctx context.Context, id int) (runtime.End, error)
	// LastWords says how a container that does not run has ended, as far as its init has said so.
	LastWords(id int) (runtime.End, error)
	// Within hands the root of a container to do, which may run or not. It must not be started or ended meanwhile.
	Within(ctx context.Context, spec runtime.Spec, do func(runtime.Inside) error) error
	// Processes lists those of a running container; Which finds the container of this host that a process is in, 0: none.
	Processes(id int) ([]runtime.Running, error)
	Which(pid int) (id int, p runtime.Running, err error)
	// Exec runs a command inside and returns its exit code; runtime.ErrMoved and runtime.ErrLeft when that must go on or begin
	// where the container is now. EndAbandoned ends sessions that nobody has come back to; it is called now and then.
	Exec(ctx context.Context, id int, o runtime.ExecOptions) (int, error)
	EndAbandoned(ctx context.Context, id int) error
	// Log opens the boot log; fs.ErrNotExist when there is none. It was written by the container: the file is a plain
	// one of its layer, no link is followed.
	Log(id int) (*os.File, error)
	// Usage says what the container uses now, CPUTime only the microseconds that it has computed, which is much cheaper.
	Usage(id int) (runtime.Usage, error)
	CPUTime(id int) (int64, error)
	// Pressure says how long processes of this host have waited; nil: its kernel does not measure it.
	Pressure() *runtime.Pressure
	// Traffic says what went through the container's NICs since it came here.
	Traffic(id int) (runtime.Traffic, error)
	// DiskFull returns runtime.ErrOwnDisk or ErrOwnFiles if the private layer has reached its limit.
	DiskFull(id int) error
	// OpenFiles counts the descriptors of its processes and the sockets among them.
	OpenFiles(id int) (files, sockets int64, err error)
	// Beans counts what the container uses, and how often it met a limit.
	Beans(id int) ([]runtime.Bean, error)
}

// Keeper is what local operations need of an Engine: the layer, and what is kept beside it.
type Keeper interface {
	// Freeze closes the container's port and stops its processes, Thaw is its opposite.
	Freeze(ctx context.Context, id int) error
	Thaw(ctx context.Context, spec runtime.Spec) error
	// SaveMemory writes the memory of a frozen container into a new folder; runtime.ErrBroken: it cannot go on.
	SaveMemory(ctx context.Context, spec runtime.Spec, images string) error
	// ChangedFiles lists the files in volumes and host directories that saved memory has open and that have changed since.
	ChangedFiles(ctx context.Context, spec runtime.Spec, images string) ([]string, error)
	// ClearImages deletes a folder with memory when nobody works with it any more (idempotent).
	ClearImages(ctx context.Context, images string) error
	// WhileFrozen calls do while no process of the container runs; it needs no operation that locks the container.
	WhileFrozen(ctx context.Context, id int, do func() error) error
	// Layer returns the upper directory of the private layer; fs.ErrNotExist if the container has none.
	Layer(id int) (string, error)
	// CopyLayer begins a copy of the layer to a new image, and ReadDisks opens the layer for another host. Without
	// memory they leave out what a boot deletes.
	CopyLayer(spec runtime.Spec, to string, withMemory bool) (runtime.LayerCopy, error)
	ReadDisks(spec runtime.Spec, volumes []string, withMemory bool) ([]runtime.Disk, error)
	// The next layer replaces the private layer in ExchangeLayer. NextLayer creates it from an image, or empty, and
	// returns its upper directory. NextImage names its image for CopyLayer. WriteNextLayer opens it for writing, as a
	// copy of the current layer. DropNextLayer deletes it (idempotent).
	NextLayer(ctx context.Context, spec runtime.Spec, from string) (upper string, err error)
	NextImage(id int) (string, error)
	WriteNextLayer(ctx context.Context, id int, size int64) (runtime.RawImage, error)
	DropNextLayer(id int) error
	// ExchangeLayer is for a container that does not run. After a crash it has the one layer or the other.
	ExchangeLayer(spec runtime.Spec) error
	// Unmount lets go of a container's root and layer, unless it runs.
	Unmount(id int) error
	// Saved is the folder of what is kept beside the layer, and moves with it; MakeSaved makes it.
	Saved(id int) string
	MakeSaved(id int) (string, error)
	// MemoryDir is where the memory of a suspended container lies: who puts a complete folder there makes it one.
	MemoryDir(id int) string
}

// Templates keeps this host's templates by digest.
type Templates interface {
	Has(digest string) bool
	// Archive returns the compressed archive and its size, -1 when unknown.
	Archive(digest string) (io.ReadCloser, int64, error)
	// Fetch stores an archive that another host sent, and checks its digest.
	Fetch(ctx context.Context, digest string, r io.Reader) (image.Info, error)
	// Import stores what a user sent, and prepares it.
	Import(ctx context.Context, r io.Reader, o image.ImportOptions) (image.Info, error)
	Remove(digest string) error
	// List says too when each was used last; Touch notes that one is used now.
	List() ([]image.Info, error)
	Touch(digest string) error
}

// Migrator carries out this host's part of migrations. Begin is not its business: a migration begins as a record.
type Migrator interface {
	// Run carries out, finishes or undoes the active migrations that this host is the source or target of, until ctx
	// ends. It watches the agent's replica.
	Run(ctx context.Context) error
	// Handle serves one connection from another host's Migrator and closes it.
	Handle(conn net.Conn, peer string)
	// Busy says whether a migration works on a container here, even if its record is final already.
	Busy(container int) bool
	// Calm returns what does something, if no migration with volumes has been worked on here since, and says whether it did.
	Calm() func(do func()) bool
	// Kept lists the private layers that are kept here of containers that have left.
	Kept() []api.KeptLayer
	// Offer says what this host is like and what one of its containers needs, for a target to judge.
	Offer(id int, live bool) (migrate.Offer, error)
	// Unfit names what is in the way of taking a container here.
	Unfit(ctx context.Context, c *cluster.Container, o migrate.Offer) []migrate.Blocker
	// Logs are what CRIU wrote on this host about an operation that failed, by name.
	Logs(operation string) (map[string][]byte, error)
	// Progress is how far a migration is of which this host is the source; without stages if nothing is known.
	Progress(operation string) cluster.Progress
	// Check says whether a container of this host could be moved live now.
	Check(ctx context.Context, id int, keeps runtime.KeepsIdentity) (api.Verdict, error)
}

// DNSDomain is where containers' names are found; inside, plain names do.
const DNSDomain = "vz"

// Resolver answers names for containers, below DNSDomain, until ctx ends. Lookup returns the addresses of a container
// or host name, none when there is no such name.
type Resolver func(ctx context.Context, lookup func(name string) []string) error

// Figures is a program beside the agent, which it does not end with, that shows containers their own limits.
type Figures interface {
	// Ensure returns when it is at work (idempotent). Containers run without it too.
	Ensure(ctx context.Context) error
	// Run keeps it at work until ctx ends.
	Run(ctx context.Context) error
}

// Deps are what an agent is made of besides its configuration. Engine and Templates must be set.
type Deps struct {
	Engine    Engine
	Templates Templates
	Migrator  func(*Agent) Migrator // nil: this host cannot migrate
	Resolver  Resolver              // nil: no DNS
	Figures   Figures               // nil: containers see the host's
	Doctor    func(ctx context.Context) []api.Finding
	Log       *slog.Logger // nil: discarded
	Version   string
	Raft      raftstore.Config // only its durations and counts are used; zero: for a LAN
	Timing    Timing
}

// Timing are the agent's own delays; zero fields get the defaults of a LAN.
type Timing struct {
	Quorum   time.Duration // how long a request waits for a leader
	Stale    time.Duration // after how long without a leader a read is answered from the replica
	DeadHost time.Duration // after how long a dead voter is replaced
	Measure  time.Duration // how often the CPU time of running containers is read
	Survey   time.Duration // about how often a running container is looked at for what keeps it from being moved live
	Retry    time.Duration // first pause after a failed attempt; it doubles up to 20 times that
}

func (t Timing) withDefaults() Timing {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&t.Quorum, 4*time.Second)
	def(&t.Stale, 2500*time.Millisecond)
	def(&t.DeadHost, 15*time.Second)
	def(&t.Survey, 30*time.Second)
	def(&t.Measure, 15*time.Second)
	def(&t.Retry, 100*time.Millisecond)
	return t
}
