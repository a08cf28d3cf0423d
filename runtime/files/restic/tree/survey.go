package tree

import (
	"archive/tar"
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Inventory lists what a copy of a tree must contain. Its paths are relative to the tree.
type Inventory struct {
	Paths     []string // to copy with everything below them; Details is one of them
	Emptied   []string // directories among those that are copied without their contents
	Omitted   []string // regular files among those that are not copied
	Files     int64    // the number of names of regular files
	Bytes     int64    // the space that the files take
	Compacted bool     // Survey has given a file the compact form
	// Needs is the most space that a restore takes on each disk before Repair, by mount point.
	Needs map[string]runtime.Space
}

// Survey writes Details into the tree, and lists what to copy. It reads the contents of no file. Volatile lists the
// directories of the container's root that a boot empties.
func (t Tree) Survey(ctx context.Context, volatile []string) (Inventory, error) {
	f, err := os.OpenFile(t.path(Details), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return Inventory{}, err
	}
	defer f.Close()
	out := bufio.NewWriter(f)
	s := surveyor{
		Tree: t, out: out, first: map[fstree.ID]string{}, renamed: map[string]string{}, large: map[string]int{},
		seen: fstree.IDSet{}, compacted: fstree.IDSet{}, kept: budget.Of(fstree.MaxLinkBytes, 0),
		found: Inventory{Paths: []string{Details}, Files: 1, Needs: map[string]runtime.Space{}},
	}
	for _, dir := range volatile {
		s.found.Emptied = append(s.found.Emptied, path.Join(Upper, dir))
	}
	for _, s.disk = range t.Disks {
		if s.disk == Layer {
			err = s.layer(ctx)
		} else {
			err = s.volume(ctx)
		}
		if err != nil {
			return Inventory{}, err
		}
	}
	return s.found, errors.Join(out.Flush(), f.Close())
}

type surveyor struct {
	Tree
	disk      string
	out       *bufio.Writer
	written   int                  // bytes
	first     map[fstree.ID]string // the first name of each file that has several, if Details may need it
	seen      fstree.IDSet         // the files that have several names
	compacted fstree.IDSet
	kept      *budget.Budget    // for the paths in memory
	renamed   map[string]string // the directories that were renamed, by their paths in the template
	large     map[string]int    // bytes of large extended attributes, by directory
	found     Inventory
}

func (s *surveyor) layer(ctx context.Context) error {
	if err := s.add(ctx, Upper); err != nil {
		return err
	}
	if err := s.add(ctx, Nested); err != nil {
		return err
	}
	links, err := s.templateLinks(ctx, s.renamed, s.kept)
	for _, l := range links {
		if err == nil && s.first[l.file.ID()] == "" { // the container has deleted the names that it had changed
			err = s.add(ctx, l.file.Name)
		}
		if err == nil {
			err = s.record(detail{Path: name(l.path), LinkTo: name(s.first[l.file.ID()])})
		}
	}
	return err
}

func (s *surveyor) volume(ctx context.Context) (err error) {
	for _, part := range append([]string{Data}, volumeMarks...) {
		err = errors.Join(err, s.add(ctx, path.Join(s.disk, part)))
	}
	return err
}

// add surveys a path, unless it is missing, as in a container that has never run.
func (s *surveyor) add(ctx context.Context, top string) error {
	if errors.Is(s.find(top), fs.ErrNotExist) {
		return nil
	}
	s.found.Paths = append(s.found.Paths, top)
	return walk(ctx, s.Dir, top, s.found.Emptied, func(e *fstree.Entry) error { return s.visit(ctx, e) })
}

func (s *surveyor) visit(ctx context.Context, e *fstree.Entry) error {
	regular := e.Type() == tar.TypeReg
	d := detail{Path: name(e.Name)}
	if regular && e.Name == bootLog {
		s.found.Omitted = append(s.found.Omitted, e.Name)
		return nil
	}
	if regular {
		s.found.Files++
	}
	linked := e.Type() != tar.TypeDir && e.Nlink > 1 || isBelow(e.Name, Index)
	if linked && s.seen.Add(e.ID()) {
		return s.laterName(e)
	}
	compacts := s.Compact && regular && fstree.MostlyHoles(&e.Stat_t)
	if linked && (!regular || compacts || s.copiedUp(e)) {
		s.first[e.ID()] = e.Name
		if err := keep(s.kept, e.Name); err != nil {
			return err
		}
	}
	a, err := attributesOf(e)
	if err != nil {
		return err
	}
	if _, is := a.Xattrs[tarfile.RedirectXattr]; is && isBelow(e.Name, Upper) {
		original := s.inTemplate(e.Name)
		s.renamed[original] = e.Name
		if err := keep(s.kept, original+e.Name); err != nil {
			return err
		}
	}
	if err := s.countXattrs(e.Name, a.Xattrs.plain().Size()); err != nil {
		return err
	}
	if compacts || !a.survivesCopy() {
		d.Attributes = a
	}
	var excess int64
	// A file of one block needs no closer look, and most files are that small.
	if small := e.Size > 0 && e.Size <= blockSize && e.Blocks*512 == blockSize; regular && !small {
		extents, err := extentsOf(e)
		if err != nil {
			return err
		}
		if !slices.Equal(extents, dense(e.Size)) {
			d.Extents = extents
			excess = overshoot(extents, e.Size, compacts)
		}
	}
	if compacts {
		d.Size = e.Size
		s.compacted.Add(e.ID())
		s.found.Compacted = true
		if err := compact(ctx, e, d.Extents); err != nil {
			return err
		}
	}
	s.found.Bytes += e.Blocks * 512
	s.need(e.Blocks*512 + excess)
	if d.Extents == nil && d.Attributes == nil {
		return nil
	}
	return s.record(d)
}

// copiedUp reports whether a file replaces one of the template, so that the overlay's index may have it.
func (s *surveyor) copiedUp(e *fstree.Entry) bool {
	return isBelow(e.Name, Index) || s.overlayXattr(e.Name, tarfile.OverlayPrefix+"origin") != ""
}

// laterName surveys a further name of a file. restic keeps the hard links of regular files. Those of a compact one
// are recorded anyway, because a restore of some files must find the detail of its first name.
func (s *surveyor) laterName(e *fstree.Entry) error {
	if e.Type() != tar.TypeReg {
		s.need(e.Blocks * 512) // restic restores it as a file of its own
	} else if !s.compacted.Has(e.ID()) {
		return nil
	}
	return s.record(detail{Path: name(e.Name), LinkTo: name(s.first[e.ID()])})
}

// keep charges a path that stays in memory until the survey ends.
func keep(b *budget.Budget, path string) error {
	const overhead = 80
	return b.Spend("the paths of hard links, renamed directories and large attributes", overhead+len(path))
}

// countXattrs bounds the memory of restic, which holds the attributes of a whole directory. The disk's limit does not,
// because ext4 stores equal large values once.
func (s *surveyor) countXattrs(file string, bytes int) error {
	const most = 128 << 20
	if bytes <= blockSize {
		return nil
	}
	dir := path.Dir(file)
	if s.large[dir] == 0 {
		if err := keep(s.kept, dir); err != nil {
			return err
		}
	}
	if s.large[dir] += bytes; s.large[dir] > most {
		_, shown := place(dir)
		return fmt.Errorf("the files in %.200q have more than %d MiB of extended attributes; "+
			"move some to other directories",
			shown, most>>20)
	}
	return nil
}

// record fails rather than write what could not be restored.
func (s *surveyor) record(d detail) error {
	line, err := json.Marshal(d)
	if s.written += len(line) + 1; len(line) >= maxDetail || s.written > maxDetails {
		return fmt.Errorf("there are too many holes and special files to record, at %.200q; delete some", d.Path)
	}
	if err == nil {
		_, err = s.out.Write(append(line, '\n'))
	}
	return err
}

// need counts one file on the current disk.
func (s *surveyor) need(bytes int64) {
	n := s.found.Needs[s.disk]
	s.found.Needs[s.disk] = runtime.Space{Bytes: n.Bytes + bytes, Files: n.Files + 1}
}
