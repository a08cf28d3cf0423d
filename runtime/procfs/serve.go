package procfs

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// Source knows the containers of this host.
type Source interface {
	// Find says which container a process belongs to; an error if to none.
	Find(pid int) (int, error)
	Figures(id int) runtime.Figures
	Tasks(id int) (runtime.Tasks, error)
}

// reader is a process that reads a file, with its container.
type reader struct {
	runtime.Figures
	pid  int
	load func() load
}

// files are what containers have in place of their own, with what each says to a reader instead of the host's text.
var files = map[string]func(host string, r reader) string{
	"/proc/cpuinfo":   func(host string, r reader) string { return cpuinfo(host, r.Figures) },
	"/proc/diskstats": func(host string, r reader) string { return diskstats(host, r.Figures) },
	"/proc/loadavg":   func(_ string, r reader) string { return loadavg(r.load(), r.inside()) },
	"/proc/meminfo":   func(host string, r reader) string { return meminfo(host, r.Figures) },
	"/proc/stat":      func(host string, r reader) string { return stat(host, r.Figures, r.clock(), r.load().now) },
	"/proc/swaps":     func(host string, r reader) string { return swaps(host, r.Figures) },

	"/sys/devices/system/cpu/online": func(_ string, r reader) string { return r.CPUs + "\n" },
}

// clock is the time of its namespace. Where it cannot be read the process has ended, and nobody reads the answer.
func (r reader) clock() clock {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now)
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/timens_offsets", r.pid))
	_, offset, _ := strings.Cut(string(b), "boottime")
	var sec, nsec int64
	_, _ = fmt.Sscan(offset, &sec, &nsec)
	ahead := time.Duration(sec)*time.Second + time.Duration(nsec)
	return clock{up: time.Duration(now.Nano()) + ahead, ahead: ahead}
}

// inside is its own pid.
func (r reader) inside() string {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", r.pid))
	_, pids, _ := strings.Cut(string(b), "\nNSpid:")
	pids, _, _ = strings.Cut(pids, "\n")
	return pids[strings.LastIndexByte(pids, '\t')+1:]
}

// Serve mounts the files on a folder and answers until they are unmounted.
func Serve(dir string, source Source) error {
	all := &loads{tasks: source.Tasks, of: map[int]*load{}}
	text := func(path string, pid int) string {
		b, _ := os.ReadFile(path) // a kernel without it has an empty one
		id, err := source.Find(pid)
		if err != nil {
			return string(b)
		}
		return files[path](string(b), reader{Figures: source.Figures(id), pid: pid, load: func() load { return all.read(id) }})
	}
	root := &fs.Inode{}
	unchanged := time.Hour // what the kernel may remember of names and modes
	nodes := fs.NewNodeFS(root, &fs.Options{
		EntryTimeout: &unchanged, AttrTimeout: &unchanged, FirstAutomaticIno: 2, // programs of 32 bits know no large ones
		OnAdd: func(ctx context.Context) { plant(ctx, root, &kept{owner: source.Find, bytes: map[int]int{}}, text) },
	})
	name := strings.TrimPrefix(runtime.FiguresFS, "fuse.")
	server, err := fuse.NewServer(uncached{nodes, source}, dir, &fuse.MountOptions{
		AllowOther: true, FsName: name, Name: name, DisableXAttrs: true,
		DirectMountStrict: true, DirectMountFlags: unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC,
	})
	if err != nil {
		return fmt.Errorf("mount the figures of containers on %s: %w", dir, err)
	}
	go all.run(context.Background())
	server.Serve()
	return nil
}

// uncached refuses a container what the kernel would keep in its page cache, and then show to others as well: it does so for
// sendfile, splice and mmap, whatever was said when the file was opened. Programs read it after that. CRIU, which looks into each
// open file for the number of a build, is killed when it is refused that, so it gets nothing but zeros.
type uncached struct {
	fuse.RawFileSystem
	source Source
}

func (u uncached) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if in.ReadFlags&fuse.READ_LOCKOWNER != 0 { // only a process that reads has one
		return u.RawFileSystem.Read(cancel, in, buf)
	}
	if _, err := u.source.Find(int(in.Pid)); err == nil {
		return nil, fuse.EINVAL
	}
	return fuse.ReadResultData(make([]byte, in.Size)), fuse.OK
}
