package procview

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/kernel"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Source supplies the statistics of this host's containers.
type Source interface {
	// Find returns the container that a process belongs to, or 0 and an error if there is none.
	Find(pid int) (int, error)
	// MemoryLimits is the cheap part of MemoryStats: both sizes, and the used RAM.
	MemoryLimits(id int) (ram, swap runtime.Memory)
	// Each of these fills only its part of the result, so that a file costs only the counters that it shows.
	MemoryStats(id int) runtime.ProcStats
	CPUStats(id int) runtime.ProcStats
	DiskStats(id int) runtime.ProcStats
	Tasks(id int) (runtime.Tasks, error)
}

// reader is a process that reads a file in the container id.
type reader struct {
	Source
	id, pid int
	loads   *loads
}

func (r reader) load() load { return r.loads.read(r.id) }

// files maps each served path to the function that generates its text from the host's.
var files = map[string]func(host string, r reader) string{
	"/proc/cpuinfo":   func(host string, r reader) string { return cpuinfo(host, r.CPUStats(r.id)) },
	"/proc/diskstats": func(host string, r reader) string { return diskstats(host, r.DiskStats(r.id)) },
	"/proc/loadavg":   func(_ string, r reader) string { return loadavg(r.load(), r.innerPID()) },
	"/proc/meminfo":   func(host string, r reader) string { return meminfo(host, r.MemoryStats(r.id)) },
	"/proc/stat": func(host string, r reader) string {
		return stat(host, r.CPUStats(r.id), r.clock(), r.load().now)
	},
	"/proc/swaps": func(host string, r reader) string { return swaps(host, r.MemoryStats(r.id)) },

	"/sys/devices/system/cpu/online": func(_ string, r reader) string { return r.CPUStats(r.id).CPUs + "\n" },
}

// clock reads the reader's time namespace. That fails only if the reader has exited, so errors are ignored.
func (r reader) clock() clock {
	ahead := proc.BootTimeOffset(r.pid)
	return clock{up: kernel.BootTime() + ahead, ahead: ahead}
}

// innerPID returns the reader's pid in its own namespace.
func (r reader) innerPID() string {
	return strconv.Itoa(proc.Status(r.pid).InnerPID())
}

// maxRead is the most bytes in one request. The kernel faults in that much of the reader's buffer for each request, and
// many programs size their buffer by fileSize.
const maxRead = 16 << 10

// Serve mounts the files on dir and serves them until they are unmounted.
func Serve(dir string, source Source) error {
	all := &loads{tasks: source.Tasks, of: map[int]*load{}}
	var recent recentMeminfo
	s := newServer(source)
	s.text = func(path string, pid int) (string, int) {
		id, err := source.Find(pid)
		generate := func() string {
			host, _ := proc.ReadText(path) // empty if the kernel lacks the file
			if err != nil {
				return host
			}
			return files[path](host, reader{Source: source, id: id, pid: pid, loads: all})
		}
		if err != nil || path != "/proc/meminfo" {
			return generate(), id
		}
		ram, swap := source.MemoryLimits(id)
		return recent.text(id, ram, swap, generate), id
	}
	root := &fs.Inode{}
	unchanged := time.Hour // how long the kernel may cache names and modes
	nodes := fs.NewNodeFS(root, &fs.Options{
		// 32-bit programs cannot handle large inode numbers
		EntryTimeout: &unchanged, AttrTimeout: &unchanged, FirstAutomaticIno: 2,
		OnAdd: func(ctx context.Context) { buildTree(ctx, root, s) },
	})
	name := strings.TrimPrefix(runtime.ProcFSType, "fuse.")
	mounted, err := fuse.NewServer(uncached{nodes, s}, dir, &fuse.MountOptions{
		AllowOther: true, FsName: name, Name: name, DisableXAttrs: true, MaxWrite: maxRead,
		DisableSplice: true, // or go-fuse prepares a pipe for each answer, although the text is in memory
		// Unless the file system is read-only, each read makes the kernel ask for the access time again.
		DirectMountStrict: true, DirectMountFlags: unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC,
	})
	if err != nil {
		return fmt.Errorf("failed to mount procfs on %s: %w", dir, err)
	}
	go all.run(context.Background())
	mounted.Serve()
	return nil
}

// uncached refuses a container's reads through the page cache, which other containers would see. The kernel uses the
// cache for sendfile, splice and mmap even with direct I/O; programs then fall back to read. CRIU maps each open file
// to find a build id and would be killed by a refusal, so it gets zeros.
type uncached struct {
	fuse.RawFileSystem
	server *server
}

func (u uncached) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if in.ReadFlags&fuse.READ_LOCKOWNER != 0 { // set only for a direct read
		return u.RawFileSystem.Read(cancel, in, buf)
	}
	var container int
	u.server.budgets.spend(func() int {
		container, _ = u.server.find(int(in.Pid)) // 0 for a process of the host
		return container
	})
	if container != 0 {
		return nil, fuse.EINVAL
	}
	return fuse.ReadResultData(make([]byte, in.Size)), fuse.OK
}
