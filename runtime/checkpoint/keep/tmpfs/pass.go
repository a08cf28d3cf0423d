package tmpfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// maxFilledHoles is how many bytes of holes in a ramfs a pass may read as zeros. That fills them with memory.
const maxFilledHoles = 16 << 20

// pass writes one pass.
type pass struct {
	*Saver
	ctx     context.Context
	out     *script
	frozen  bool
	written map[fileID]bool // see findWritten
	buffer  []byte

	capacity int   // see walker
	listed   int64 // files of the file systems that are not postponed
	filled   int64 // bytes of holes that were read
	left     int64 // see runtime.TmpfsRound
}

func (s *Saver) newPass(ctx context.Context, w io.Writer, frozen bool) *pass {
	s.passes++
	p := &pass{
		Saver: s, ctx: ctx, out: newScript(w), frozen: frozen, buffer: make([]byte, maxData), capacity: maxListing,
	}
	for _, fs := range s.systems {
		if fs.sent != nil {
			p.capacity -= fs.sent.size
		}
	}
	if !frozen && len(s.watcher.quiet) > 0 {
		p.written = findWritten(s.pids)
	}
	return p
}

// write deletes files in all file systems before it writes to any, because they share the container's memory limit.
func (p *pass) write(systems []*fileSystem) error {
	for _, device := range p.unmounted {
		p.out.add(opUnmount, "", nil, int64(device))
	}
	p.unmounted = nil

	failed := func(fs *fileSystem, err error) error {
		return fmt.Errorf("failed to save the %s on %s: %w", fs.mount.FSType, fs.mount.Mountpoint, err)
	}
	// Any other order would let a file system take the number that a later one wants.
	order := func(fs *fileSystem) uint32 { return cmp.Or(fs.minor, math.MaxUint32) }
	slices.SortFunc(systems, func(a, b *fileSystem) int { return cmp.Compare(order(a), order(b)) })
	trees := map[*fileSystem]*tree{}
	for _, fs := range systems {
		var counter uint64
		now := newTree()
		postponed, err := p.postpones(fs)
		if !postponed && !p.frozen && fs.isTmpfs() {
			counter = readCounter(fs.views[0].fd)
		}
		if !postponed {
			now, err = p.list(fs)
		}
		if err != nil {
			return failed(fs, err)
		}
		trees[fs] = now
		p.writeNames(fs, now)
		p.advanceCounter(fs, counter)
	}
	for fs, now := range trees {
		if err := p.writeFiles(fs, now); err != nil {
			return failed(fs, err)
		}
		fs.sent = now
	}
	return p.out.end()
}

// postpones reports whether a round leaves a file system empty, because it has too many files. A round holds three
// trees, and the last pass then holds only one.
func (p *pass) postpones(fs *fileSystem) (bool, error) {
	const (
		perFile  = perName + 64 // bytes of a tree, with a usual path
		asData   = 4 << 10      // bytes that take as long to copy as a file takes to create
		maxFiles = maxListing / perFile / 4
	)
	var usage unix.Statfs_t
	if p.frozen || unix.Fstatfs(fs.views[0].fd, &usage) != nil {
		return false, nil
	}
	files := int64(usage.Files - usage.Ffree)
	if p.listed+files <= maxFiles {
		p.listed += files
		return false, nil
	}
	p.left += files * asData
	if files*perName > maxListing {
		return true, errTooManyFiles
	}
	return true, nil
}

// list walks a running container's file system twice. The builder must create inodes in the order of their numbers, and
// a single walk could find a new file but miss an older one.
func (p *pass) list(fs *fileSystem) (*tree, error) {
	w := walker{
		ctx: p.ctx, uid: p.uid, earlier: fs.sent, highest: math.MaxUint64, capacity: p.capacity, buffer: p.buffer,
	}
	defer func() { p.capacity = w.capacity }()
	if w.earlier == nil {
		w.earlier = newTree()
	}
	first, err := w.walk(fs.views)
	if err != nil {
		return nil, err
	}
	if p.frozen {
		return first, checkListings(p.pids, fs.mount.Device(), first)
	}

	w.earlier = first
	w.highest = first.highest(madeUp - 1)
	second, err := w.walk(fs.views)
	if err != nil {
		return nil, err
	}
	w.capacity += first.size
	second.keepMissing(first, p.prefix)
	return second, nil
}

func (p *pass) writeNames(fs *fileSystem, now *tree) {
	device := int64(fs.mount.Device())
	if fs.sent != nil && fs.isTmpfs() {
		created := now.createdSince(fs.sent)
		if len(created) > 0 && created[0] <= fs.counter { // such as a file from O_TMPFILE that has got a name
			p.out.add(opUnmount, "", nil, device)
			fs.sent = nil
		}
	}
	if fs.sent == nil {
		p.out.add(opMount, fs.mount.FSType, []byte(fs.options), device, int64(fs.minor))
		fs.sent = newTree()
		fs.counter = 0
	}

	p.out.add(opSelect, "", nil, device)
	treeChange{out: p.out, old: fs.sent, now: now, prefix: p.prefix, numbered: fs.isTmpfs()}.write()
	fs.counter = max(fs.counter, now.highest(runtime.MaxTmpfsInode))
}

func (p *pass) writeFiles(fs *fileSystem, now *tree) error {
	device := int64(fs.mount.Device())
	p.out.add(opSelect, "", nil, device)
	var usage unix.Statfs_t
	if err := unix.Fstatfs(fs.views[0].fd, &usage); err != nil {
		return err
	}
	unnamed := int64(usage.Blocks-usage.Bfree) * usage.Bsize

	for inode, f := range now.files {
		old := fs.sent.files[inode]
		if old != nil {
			f.sent = old.sent
		}
		if f.is(unix.S_IFREG) {
			if err := p.writeContents(fs, inode, f); err != nil {
				return fmt.Errorf("%s: %w", f.path, err)
			}
		}
		f.writeAttributes(p.out, old)
		unnamed -= f.used
	}
	p.left += max(unnamed, 0)

	if p.frozen && fs.isTmpfs() {
		limits := fmt.Appendf(nil, "nr_blocks=%d\x00nr_inodes=%d", usage.Blocks, usage.Files)
		p.out.add(opConfigure, "", limits, device)
	}
	return p.out.err
}

func (p *pass) writeContents(fs *fileSystem, inode uint64, f *file) (err error) {
	change := contentsChange{out: p.out, seed: p.seed, buffer: p.buffer, file: f, final: p.frozen, dense: !fs.isTmpfs()}
	if f.size == 0 {
		f.sent.watch = 0
		return change.write(p.ctx)
	}

	change.fd, err = f.view.open(f.path, inode, unix.O_NONBLOCK)
	if err != nil {
		if !p.frozen {
			return nil // the last pass reports a lasting error
		}
		return err
	}
	defer unix.Close(change.fd)

	if p.isUnchanged(fileID{fs.mount.Device(), inode}, f, change.fd) {
		return nil
	}
	if change.dense {
		holes := max(f.size-f.used, 0)
		if holes > maxFilledHoles-p.filled {
			return errors.New("a ramfs does not tell where the holes of a file are; move the file to a tmpfs")
		}
		p.filled += holes
	}
	if !p.frozen && f.used >= minWatched {
		f.sent.watch = p.watcher.watch(change.fd, f.sent.watch)
	}
	return change.write(p.ctx)
}

// isUnchanged asks for writers first, because the kernel reports a close before it forgets the writer.
func (p *pass) isUnchanged(id fileID, f *file, fd int) bool {
	if f.sent.watch == 0 || f.sent.size != f.size || p.written[id] {
		return false
	}
	if p.frozen && hasWriter(fd) {
		return false
	}
	return p.watcher.isQuiet(f.sent.watch)
}
