package procview

import (
	"context"
	"fmt"
	"os"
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
	// Find returns the container that a process belongs to, or an error if there is none.
	Find(pid int) (int, error)
	ProcStats(id int) runtime.ProcStats
	Tasks(id int) (runtime.Tasks, error)
}

// reader is a process that reads a file, with the statistics of its container.
type reader struct {
	runtime.ProcStats
	pid  int
	load func() load
}

// files maps each served path to the function that generates its text from the host's.
var files = map[string]func(host string, r reader) string{
	"/proc/cpuinfo":   func(host string, r reader) string { return cpuinfo(host, r.ProcStats) },
	"/proc/diskstats": func(host string, r reader) string { return diskstats(host, r.ProcStats) },
	"/proc/loadavg":   func(_ string, r reader) string { return loadavg(r.load(), r.innerPID()) },
	"/proc/meminfo":   func(host string, r reader) string { return meminfo(host, r.ProcStats) },
	"/proc/stat":      func(host string, r reader) string { return stat(host, r.ProcStats, r.clock(), r.load().now) },
	"/proc/swaps":     func(host string, r reader) string { return swaps(host, r.ProcStats) },

	"/sys/devices/system/cpu/online": func(_ string, r reader) string { return r.CPUs + "\n" },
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

// Serve mounts the files on dir and serves them until they are unmounted.
func Serve(dir string, source Source) error {
	all := &loads{tasks: source.Tasks, of: map[int]*load{}}
	text := func(path string, pid int) string {
		b, _ := os.ReadFile(path) // empty if the kernel lacks the file
		id, err := source.Find(pid)
		if err != nil {
			return string(b)
		}
		return files[path](string(b),
			reader{ProcStats: source.ProcStats(id), pid: pid, load: func() load { return all.read(id) }})
	}
	root := &fs.Inode{}
	unchanged := time.Hour // how long the kernel may cache names and modes
	nodes := fs.NewNodeFS(root, &fs.Options{
		// 32-bit programs cannot handle large inode numbers
		EntryTimeout: &unchanged, AttrTimeout: &unchanged, FirstAutomaticIno: 2,
		OnAdd: func(ctx context.Context) {
			buildTree(ctx, root, &cacheQuota{owner: source.Find, bytes: map[int]int{}}, text)
		},
	})
	name := strings.TrimPrefix(runtime.ProcFSType, "fuse.")
	server, err := fuse.NewServer(uncached{nodes, source}, dir, &fuse.MountOptions{
		AllowOther: true, FsName: name, Name: name, DisableXAttrs: true,
		DirectMountStrict: true, DirectMountFlags: unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC,
	})
	if err != nil {
		return fmt.Errorf("failed to mount procfs on %s: %w", dir, err)
	}
	go all.run(context.Background())
	server.Serve()
	return nil
}

// uncached refuses a container's reads through the page cache, which other containers would see. The kernel uses the
// cache for sendfile, splice and mmap even with direct I/O; programs then fall back to read. CRIU maps each open file
// to find a build id and would be killed by a refusal, so it gets zeros.
type uncached struct {
	fuse.RawFileSystem
	source Source
}

func (u uncached) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if in.ReadFlags&fuse.READ_LOCKOWNER != 0 { // set only for a direct read
		return u.RawFileSystem.Read(cancel, in, buf)
	}
	if _, err := u.source.Find(int(in.Pid)); err == nil {
		return nil, fuse.EINVAL
	}
	return fuse.ReadResultData(make([]byte, in.Size)), fuse.OK
}
