package files

import (
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// deletedDump puts the deleted files of a container into a checkpoint. The zero value is ready to use.
type deletedDump struct {
	table    *mountTable             // nil if no file is deleted
	files    []deletedFile           // that the restore creates
	sources  []string                // for each of files, a link to it in /proc
	external map[string]externalFile // by the key that CRIU knows the file by
	inodes   []string                // of all deleted files, as external resources
	found    map[searchKey]string    // results of earlier searches for other names
}

// externalFile says how CRIU shall open a file that it does not dump.
type externalFile struct {
	inodeID
	mount int
	name  string // absolute, in the namespace of the mount
	mode  uint32
}

// searchKey identifies a search for an inode in a mount (by id) or in a store (by path).
type searchKey struct {
	mount int
	store string
	inode uint64
}

// plan decides how each deleted file is restored. It replaces the result of an earlier call.
func (d *deletedDump) plan(ct runtime.Checkpoint, init int, pids []int, links []procLink) (err error) {
	if d.found == nil {
		d.found = map[searchKey]string{}
	}
	*d = deletedDump{found: d.found, external: map[string]externalFile{}}
	if len(links) == 0 {
		return nil
	}
	if d.table, err = readMountTable(ct, init, pids); err != nil {
		return err
	}
	byInode := map[inodeID][]deletedFile{}
	bound := budget.Of(budget.Memory, 0)
	for _, l := range links {
		known := len(d.external)
		if err := d.add(l, byInode); err != nil {
			return fmt.Errorf("%s: %w", l.target, err)
		}
		const perFile, copiesOfPath = 1024, 8 // in the plan and in its image
		size := (len(d.external) - known) * (perFile + copiesOfPath*len(l.target))
		if err := bound.Spend("the deleted files that are in use", size); err != nil {
			return err
		}
	}
	return nil
}

// add plans one file. It leaves to CRIU what it cannot place, and files without any name on a tmpfs of the container.
func (d *deletedDump) add(l procLink, byInode map[inodeID][]deletedFile) error {
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, l.link, unix.AT_STATX_DONT_SYNC, unix.STATX_BASIC_STATS|unix.STATX_MNT_ID, &st)
	if err != nil {
		return nil // closed meanwhile, before the freeze
	}
	key := fmt.Sprintf("file[%x:%x]", st.Mnt_id, st.Ino)
	m, mounted := d.table.mounts[int(st.Mnt_id)]
	kind := uint32(st.Mode) & unix.S_IFMT
	supported := slices.Contains([]uint32{unix.S_IFREG, unix.S_IFDIR, unix.S_IFIFO, unix.S_IFLNK}, kind)
	if _, done := d.external[key]; done {
		return nil
	}
	if !mounted || !holdsFiles(m) || !supported {
		return nil
	}
	if strings.HasSuffix(m.Root, "//deleted") {
		return fmt.Errorf("the source of the mount %s was deleted; restart the program that uses it", m.Mountpoint)
	}
	rel, ok := relativeTo(m.Mountpoint, strings.TrimSuffix(l.target, proc.Deleted))
	if !ok || rel == "." {
		return nil
	}
	view, err := openMount(m)
	if err != nil {
		return err
	}
	defer view.close()
	if view.names(rel+proc.Deleted, st.Ino) {
		return nil // the suffix is a part of its name
	}
	ext := externalFile{inodeID: inodeID{m.Device(), st.Ino}, mount: m.ID, mode: uint32(st.Mode)}
	d.inodes = append(d.inodes, fmt.Sprintf("deleted[%x:%x]", ext.device, ext.inode))
	linked := st.Nlink > 0 && kind != unix.S_IFDIR // overlayfs reports links for a deleted directory
	if linked {
		if other := d.otherName(view, searchKey{mount: m.ID, inode: st.Ino}, rel); other != "" {
			ext.name = path.Join(m.Mountpoint, other)
			d.external[key] = ext
			return nil
		}
	}
	s, inStore, ok := d.table.storeOf(m, rel)
	if !ok {
		return nil
	}
	known := byInode[ext.inodeID]
	i := slices.IndexFunc(known, func(f deletedFile) bool { return f.Store == s.Path && f.Path == rawPath(inStore) })
	if i < 0 {
		_, dir, _ := d.table.storeOf(m, view.existingParent(rel))
		f := describeDeleted(&st, s.Path, inStore, path.Join(dir, TempPrefix+rand.Text()))
		if err := d.findContents(&f, l, s, known, linked, st.Ino); err != nil {
			return err
		}
		i = len(known)
		known = append(known, f)
		byInode[ext.inodeID] = known
		d.files = append(d.files, f)
		d.sources = append(d.sources, l.link)
	}
	temp, ok := relativeTo(m.Root, path.Join(s.mount.Root, string(known[i].Temp)))
	if !ok {
		return fmt.Errorf("its directory is not visible in the mount %s", m.Mountpoint)
	}
	ext.name = path.Join(m.Mountpoint, temp)
	d.external[key] = ext
	return nil
}

func describeDeleted(st *unix.Statx_t, store, name, temp string) deletedFile {
	nanoseconds := func(t unix.StatxTimestamp) int64 { return t.Sec*1e9 + int64(t.Nsec) }
	return deletedFile{
		Store: store, Path: rawPath(name), Temp: rawPath(temp), Mode: uint32(st.Mode), UID: st.Uid, GID: st.Gid,
		Size: int64(st.Size), Atime: nanoseconds(st.Atime), Mtime: nanoseconds(st.Mtime),
	}
}

// findContents sets f.Link if the restore can link to the file instead of copying it, and f.Target for a symbolic link.
// Known are other deleted names of the same inode.
func (d *deletedDump) findContents(
	f *deletedFile, l procLink, s store, known []deletedFile, linked bool, inode uint64,
) error {
	if len(known) > 0 && f.kind() != unix.S_IFDIR {
		f.Link = known[0].Temp
		return nil
	}
	if linked { // outside of the mount that the process uses
		t, err := openTree(s.Source)
		if err != nil {
			return err
		}
		defer t.close()
		f.Link = rawPath(d.otherName(t, searchKey{store: s.Path, inode: inode}, string(f.Path)))
	}
	if f.Link != "" || f.kind() != unix.S_IFLNK {
		return nil
	}
	fd, err := unix.Open(l.link, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	target := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd, "", target)
	f.Target = rawPath(target[:max(n, 0)])
	return err
}

// otherName returns a path of the inode in t, or "". It begins next to the deleted name, where most other names are.
func (d *deletedDump) otherName(t tree, key searchKey, deletedName string) string {
	if name := d.found[key]; name != "" && t.names(name, key.inode) {
		return name
	}
	for _, start := range slices.Compact([]string{t.existingParent(deletedName), "."}) {
		if name := t.find(start, map[uint64]bool{key.inode: true})[key.inode]; name != "" {
			d.found[key] = name
			return name
		}
	}
	return ""
}

// External returns the keys of the files that CRIU must treat as external, and of the inodes whose watches need
// no path.
func (d *deletedDump) External() []string {
	slices.Sort(d.inodes)
	return slices.AppendSeq(slices.Compact(slices.Clone(d.inodes)), maps.Keys(d.external))
}

// SaveDeleted writes the list and the contents of the deleted files that Inspect has found.
func (d *deletedDump) SaveDeleted(images string) error {
	if len(d.files) == 0 {
		return nil
	}
	for i, f := range d.files {
		if f.Link != "" || f.kind() != unix.S_IFREG {
			continue
		}
		if err := saveContents(d.sources[i], images, i); err != nil {
			return fmt.Errorf("failed to save deleted file %s: %w", f, err)
		}
	}
	if err := deletedImage.Write(images, d.files); err != nil {
		return fmt.Errorf("failed to save the list of deleted files: %w", err)
	}
	return nil
}

func saveContents(link, images string, i int) error {
	from, err := os.OpenFile(link, os.O_RDONLY|unix.O_NOATIME, 0)
	if err != nil {
		return err
	}
	defer from.Close()
	return contentsImage(i).Write(images, fileData{file: from})
}
