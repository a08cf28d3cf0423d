package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"math"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Base is a relative of the layer that is to be sent, of which the receiver has a copy: a snapshot of it, or the layer that it is a
// snapshot of.
type Base struct {
	Dir string
	// Sent is what the receiver has of it; then it may be written to meanwhile. Nil: it never changes, and the receiver has all of it.
	Sent *Manifest
	// Taken is for an earlier snapshot of the same subvolume: a moment before that was written out and the snapshot made. Files that have
	// not changed since are not read. Zero: all are compared.
	Taken time.Time
}

// SendDifference sends the pass that makes a copy of the base one of root, which nobody writes to. What both have alike is not touched
// there, down to the chunks of large files: so snapshots go on sharing it.
func SendDifference(ctx context.Context, w io.Writer, root string, base Base) (*Manifest, Stats, error) {
	prev, err := base.seenFrom(ctx, root)
	if err != nil {
		return nil, Stats{}, fmt.Errorf("compare layer %s with %s: %w", root, base.Dir, err)
	}
	return SendFinal(ctx, w, root, prev)
}

// comparison is that of a base with a layer.
type comparison struct {
	Base
	old, now walker
	seed     maphash.Seed
	a, b     []byte // a chunk each
}

// seenFrom says what the receiver has as if it had come by an earlier pass over root.
func (b Base) seenFrom(ctx context.Context, root string) (*Manifest, error) {
	old, err := openRoots(b.Dir, nil)
	if err != nil {
		return nil, err
	}
	defer old.close()
	now, err := openRoots(root, nil)
	if err != nil {
		return nil, err
	}
	defer now.close()
	prev := newManifest()
	prev.started = math.MaxInt64 // nothing can have been seen too early
	var has map[string]*meta
	if b.Sent != nil {
		has, prev.seed = b.Sent.files, b.Sent.seed
	} else if _, has, err = look(ctx, old, nil); err != nil {
		return nil, err
	}
	for p, m := range has {
		if !strings.HasPrefix(p, beside) {
			prev.files[p] = m.doubtful()
		}
	}
	order, found, err := look(ctx, now, nil)
	c := comparison{b, walker{root: old}, walker{root: now}, prev.seed, make([]byte, chunk), make([]byte, chunk)}
	defer c.old.close()
	defer c.now.close()
	for _, p := range order {
		if has[p] != nil && ctx.Err() == nil {
			prev.files[p] = c.judge(p, has[p], found[p])
		}
	}
	return prev, errors.Join(err, ctx.Err())
}

// judge says what the receiver has of a path that both have: the same, chunks of it, or something else.
func (c *comparison) judge(p string, old, now *meta) *meta {
	related := *old
	related.ino.system = now.ino.system // snapshots keep the numbers of inodes
	single := old.nlink == 1 && now.nlink == 1
	switch {
	case related.same(now) && time.Unix(0, now.ctime).Before(c.Taken.Add(-slack)):
		return now
	case single && old.is(unix.S_IFREG) && now.is(unix.S_IFREG) && compared(old.size):
		patched := now.doubtful()
		if patched.blocks = old.blocks; c.Sent == nil {
			patched.blocks = c.hashes(p)
		}
		return patched
	case (single && now.is(unix.S_IFREG) || related.ino == now.ino && old.nlink == now.nlink) && c.alike(p):
		return now
	}
	return old.doubtful()
}

// regular opens a path for reading; nil if that fails, or if it is no regular file. Then it is sent.
func (w *walker) regular(p string) *os.File {
	d, base, err := w.parent(p)
	if err != nil {
		return nil
	}
	f, _ := d.content(base, unix.S_IFREG)
	return f
}

// hashes are those of the chunks of a file of the base; nil: they are not known.
func (c *comparison) hashes(p string) (all []uint64) {
	f := c.old.regular(p)
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil
	}
	holes := holes{f: f}
	for off := int64(0); off < st.Size(); off += chunk {
		hash, err := holes.read(c.seed, c.a[:min(chunk, st.Size()-off)], off)
		if err != nil {
			return nil
		}
		all = append(all, hash)
	}
	return all
}

// alike says whether a path is a regular file in both that has all the same that a copy keeps.
func (c *comparison) alike(p string) bool {
	old, now := c.old.regular(p), c.now.regular(p)
	defer old.Close()
	defer now.Close()
	if old == nil || now == nil || !c.sameBytes(old, now) {
		return false
	}
	had, errOld := xattrs(old)
	has, errNow := xattrs(now)
	var a, b unix.Stat_t // last: who has written to the base until now has left a trace
	if errors.Join(errOld, errNow, unix.Fstat(int(old.Fd()), &a), unix.Fstat(int(now.Fd()), &b)) != nil {
		return false
	}
	if is := c.old.root.metaOf(&a); c.Sent != nil && !c.Sent.unchanged(p, &is) {
		return false
	}
	return a.Mode == b.Mode && a.Uid == b.Uid && a.Gid == b.Gid && a.Mtim == b.Mtim && maps.EqualFunc(had, has, bytes.Equal)
}

// sameBytes gives up on what is too large to be patched: that may be a hole of terabytes.
func (c *comparison) sameBytes(old, now *os.File) bool {
	if st, err := now.Stat(); err != nil || st.Size() > patchTo {
		return false
	}
	for off := int64(0); ; off += chunk {
		n, errOld := old.ReadAt(c.a, off)
		m, errNow := now.ReadAt(c.b, off)
		if !bytes.Equal(c.a[:n], c.b[:m]) {
			return false
		}
		if errOld != nil || errNow != nil {
			return errors.Is(errOld, io.EOF) && errors.Is(errNow, io.EOF)
		}
	}
}
