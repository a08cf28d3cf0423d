package tree

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
)

// Repair applies Details to a copy of a tree. It then removes what no container can have made: the overlay's index,
// references to inode numbers, unknown files next to the container's, and what the policy drops. If only a part of the
// tree was copied, selected reports which paths that part has; otherwise it is nil.
func (t Tree) Repair(ctx context.Context, selected func(path string) bool) error {
	r := repairer{Tree: t, sparse: fstree.IDSet{}}
	err := t.readDetails(func(d detail) error {
		if selected != nil && !selected(string(d.Path)) {
			return nil
		}
		err := r.apply(ctx, d)
		notRestored := selected != nil && errors.Is(err, fs.ErrNotExist)
		if err != nil && !notRestored {
			return err
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	for _, disk := range t.Disks {
		if err := r.cleanDisk(ctx, disk); err != nil {
			return err
		}
	}
	return nil
}

// LinkTargets returns the files that Repair needs, apart from the selected paths, to restore these.
func (t Tree) LinkTargets(selected func(path string) bool) (targets []string, err error) {
	err = t.readDetails(func(d detail) error {
		to := string(d.LinkTo)
		leavesSelection := to != "" && selected(string(d.Path)) && !selected(to)
		if leavesSelection && !slices.Contains(targets, to) {
			targets = append(targets, to)
		}
		return nil
	})
	return targets, err
}

func (t Tree) readDetails(each func(detail) error) error {
	f, err := os.OpenFile(t.path(Details), unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = os.OpenFile(t.path(largeDetails), unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, maxStoredDetail)
	if t.Uploaded {
		lines.Buffer(nil, maxDetail)
	}
	for lines.Scan() {
		// An extent has up to three values. It takes 24 bytes of memory, however short its text is.
		if t.Uploaded && bytes.Count(lines.Bytes(), []byte(",")) > 3*maxExtents {
			return fmt.Errorf("failed to read %s: a file has too many holes or attributes", Details)
		}
		var d detail
		if err := json.Unmarshal(lines.Bytes(), &d); err != nil {
			return fmt.Errorf("failed to read %s: %w", Details, err)
		}
		if err := each(d); err != nil {
			return err
		}
	}
	return lines.Err()
}

type repairer struct {
	Tree
	sparse fstree.IDSet // the files whose extents Details lists
}

func (t Tree) holds(file name) bool {
	return slices.ContainsFunc(t.Disks, func(disk string) bool { return isBelow(string(file), disk) })
}

func (r *repairer) apply(ctx context.Context, d detail) error {
	if !r.holds(d.Path) && isBelow(string(d.Path), Volumes) { // the copy leaves out that volume
		return nil
	}
	linksOutside := d.LinkTo != "" && !r.holds(d.LinkTo)
	if !r.holds(d.Path) || linksOutside {
		return fmt.Errorf("%s names %.200q, which is not a file of the container", Details, d.Path)
	}
	file := string(d.Path)
	if r.Policy.Dropped(file) {
		return nil
	}
	if d.LinkTo != "" {
		if err := r.find(string(d.LinkTo)); err != nil {
			return err
		}
		if err := r.copyUp(path.Dir(file)); err != nil {
			return err
		}
		return r.create(file, func(at string) error { return os.Link(r.path(string(d.LinkTo)), at) })
	}
	if d.Attributes != nil && d.Attributes.Mode&unix.S_IFMT == unix.S_IFSOCK {
		if err := r.create(file,
			func(at string) error { return pathError("mknod", file, unix.Mknod(at, unix.S_IFSOCK, 0)) }); err != nil {
			return err
		}
	}
	return r.with(file, func(e *fstree.Entry) (err error) {
		if d.Extents != nil && e.Type() == tar.TypeReg {
			r.sparse.Add(e.ID())
			if d.Size > 0 {
				err = expand(ctx, e, d.Extents, d.Size)
			}
			if err == nil {
				err = setExtents(e, d.Extents)
			}
		}
		if err != nil || d.Attributes == nil {
			return err
		}
		maps.DeleteFunc(d.Attributes.Xattrs, func(xattr name, value []byte) bool {
			return !r.admits(e, string(xattr), string(value))
		})
		return d.Attributes.apply(e)
	})
}

// admits asks the policy whether a file may have an extended attribute.
func (t Tree) admits(e *fstree.Entry, xattr, value string) bool {
	to, shown := place(e.Name)
	return t.Policy.Xattr(to, shown, e.Type(), xattr, value)
}

// create removes a name and calls do to make it again. The directory keeps its times.
func (t Tree) create(file string, do func(path string) error) error {
	return t.with(path.Dir(file), func(parent *fstree.Entry) error {
		if err := os.Remove(t.path(file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return errors.Join(do(t.path(file)),
			parent.SetTimes(time.Unix(parent.Atim.Unix()), time.Unix(parent.Mtim.Unix())))
	})
}

// cleanDisk checks the top directory of a disk, whose entries the host uses without caution, and cleans its files.
func (r *repairer) cleanDisk(ctx context.Context, disk string) error {
	files := path.Join(disk, Data)
	marks := volumeMarks
	if disk == Layer {
		files = Upper
		marks = nil
	}
	err := r.eachEntry(disk, func(d fs.DirEntry) (err error) {
		at := path.Join(disk, d.Name())
		switch {
		case at == files && d.IsDir():
			err = walk(ctx, r.Dir, at, nil, r.clean)
		case at == Nested && d.IsDir():
			err = r.cleanNested(ctx)
		case at == files:
			err = fmt.Errorf("%s is not a directory", at)
		case d.Name() == "lost+found" && d.IsDir(), slices.Contains(marks, d.Name()) && d.Type().IsRegular():
		default:
			err = os.RemoveAll(r.path(at))
		}
		return err
	})
	if err != nil {
		return err
	}
	return r.with(disk, (&attributes{Mode: 0o755}).apply)
}

// cleanNested leaves only data directories in Nested, and cleans their files.
func (r *repairer) cleanNested(ctx context.Context) error {
	err := r.eachEntry(Nested, func(entry fs.DirEntry) error {
		d := nested.Dir(entry.Name())
		if entry.IsDir() && slices.Contains(nested.Dirs(), d) {
			return walk(ctx, r.Dir, d.In(Nested), nil, r.clean)
		}
		return os.RemoveAll(r.path(d.In(Nested)))
	})
	if err != nil {
		return err
	}
	return r.with(Nested, (&attributes{Mode: 0o755}).apply)
}

func (r *repairer) clean(e *fstree.Entry) error {
	to, shown := place(e.Name)
	if e.IsDevice() && !r.Policy.Device(to, shown, e.Type(), int64(unix.Major(e.Rdev)), int64(unix.Minor(e.Rdev))) {
		return r.create(e.Name, func(string) error { return nil }) // a start creates the devices that it is granted
	}
	err := e.RemoveXattrs(unlabeled,
		func(xattr, value string) bool { return ofHost(xattr) || !r.admits(e, xattr, value) })
	if err != nil || e.Type() != tar.TypeReg {
		return err
	}
	if e.Size > 0 && !r.sparse.Has(e.ID()) { // restic turns zeros into holes
		err = setExtents(e, dense(e.Size))
	}
	// An id beyond the container's range can stand for the host's root.
	if privileged := uint32(unix.S_ISUID | unix.S_ISGID); e.Mode&privileged != 0 && max(e.Uid, e.Gid) >= runtime.UIDs {
		err = errors.Join(err, pathError("chmod", e.Name, unix.Chmod(r.path(e.Name), e.Mode&0o7777&^privileged)))
	}
	return err
}
