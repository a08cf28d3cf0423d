package procview

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// textFunc generates a file for a process, and returns the CTID of that process, or 0 for one of the host.
type textFunc func(path string, pid int) (text string, container int)

// buildTree creates the directories and files.
func buildTree(ctx context.Context, root *fs.Inode, quota *cacheQuota, text textFunc) {
	for path := range files {
		in := root
		dir, name := filepath.Split(path)
		for part := range strings.SplitSeq(strings.Trim(dir, "/"), "/") {
			if in.GetChild(part) == nil {
				in.AddChild(part, in.NewPersistentInode(ctx, &fs.Inode{}, fs.StableAttr{Mode: unix.S_IFDIR}), false)
			}
			in = in.GetChild(part)
		}
		f := &file{quota: quota, path: path, text: text}
		in.AddChild(name, in.NewPersistentInode(ctx, f, fs.StableAttr{Mode: unix.S_IFREG}), false)
	}
}

// fileSize is the reported size of every file. It must be constant, or CRIU cannot restore a process that has the file
// open. It must not be zero, or sendfile sends nothing. It must be large, because some programs read no further and
// each CPU takes 1.5 KiB of /proc/cpuinfo. The text is repeated in the last tailSize bytes for programs such as tail.
const (
	fileSize = 1 << 20
	tailSize = 8 << 10
)

// file is a file that all containers share.
type file struct {
	fs.Inode
	quota *cacheQuota
	path  string
	text  textFunc
}

func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o444
	out.Size = fileSize
	out.Nlink = 1 // with no links it would count as deleted
	return 0
}

func (f *file) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return &handle{file: f}, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_NOFLUSH, 0
}

// handle is an open file. Its text is regenerated on each read at offset 0.
type handle struct {
	*file

	mu        sync.Mutex
	cached    string // empty: not cached
	container int    // whose quota has the cached text
}

func (o *handle) Read(ctx context.Context, dest []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	o.mu.Lock()
	defer o.mu.Unlock()
	text := o.cached
	needsText := off == 0 || text == ""
	if caller, known := fuse.FromContext(ctx); known && needsText {
		o.cache("")
		text, o.container = o.text(o.path, int(caller.Pid))
		o.cache(text)
	}
	return fuse.ReadResultData([]byte(textAt(text, off, len(dest)))), 0
}

// textAt returns the part of text at an offset. The end of the text also appears tailSize bytes before the end of the
// file, which a sequential reader never reaches.
func textAt(text string, off int64, length int) string {
	if off >= fileSize-tailSize && int64(len(text)) < off {
		off += max(int64(len(text))-tailSize, 0) - (fileSize - tailSize)
	}
	rest := text[min(off, int64(len(text))):]
	return rest[:min(length, len(rest))]
}

func (o *handle) Release(context.Context) syscall.Errno {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.cache("")
	return 0
}

func (o *handle) cache(text string) {
	if !o.quota.change(o.container, len(text)-len(o.cached)) {
		o.quota.change(o.container, -len(o.cached))
		text = ""
	}
	o.cached = text
}

// cacheQuota limits the text that is cached for partial reads, because a container can open any number of files.
type cacheQuota struct {
	mu    sync.Mutex
	bytes map[int]int // by CTID
}

const maxCached = 4 << 20

// change adjusts a container's cached bytes and reports whether the quota allows it.
func (k *cacheQuota) change(container, by int) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.bytes[container] + by
	switch {
	case by > 0 && now > maxCached:
		return false
	case now == 0:
		delete(k.bytes, container)
	default:
		k.bytes[container] = now
	}
	return true
}
