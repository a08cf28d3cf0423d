package files

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// undoLog is a file in the images directory. It exists while a restore may have files under wrong names, so that the
// next restore can put them back after a crash. It is no image: it describes this host's disk.
var undoLog = checkpoint.File[[]undoRecord]{
	Name:     "vz-deleted.undo",
	Limit:    deletedImage.Limit,
	Durable:  true,
	Mode:     0o644,
	Encoding: checkpoint.JSONLine[[]undoRecord](),
	Validate: func(records []undoRecord) error {
		if len(records) == 0 {
			return errors.New("it has no records")
		}
		return nil
	},
}

// Deleted creates the deleted files of a checkpoint for CRIU and deletes them again.
type Deleted struct {
	images   string
	uid      uint32 // of the container's root, on the host
	trial    bool   // the files need no contents, and not their old names
	files    []deletedFile
	stores   map[string]tree             // by deletedFile.Store
	records  []undoRecord                // one for each of files; nil until all are created
	dirTimes map[[2]string]unix.Timespec // modification times of the changed directories, by store and path
}

// undoRecord holds what is needed to undo and verify the restore of one deleted file.
type undoRecord struct {
	Inode  uint64      `json:"inode"`  // of the file that the restore has created
	Before []pathState `json:"before"` // of the paths that touchedPaths returns
}

// pathState identifies the file that a path refers to. The zero value means that there is none. It has no size or time:
// the restore never opens these paths for writing, but other users of a shared directory may.
type pathState struct {
	Inode uint64 `json:"inode"`
	Kind  uint32 `json:"kind"`
}

// CreateDeleted creates the deleted files of a checkpoint under their temporary names. It first undoes what an
// interrupted restore has left. Unless it fails, the caller must call Finish.
func CreateDeleted(ct runtime.Checkpoint, images string) (*Deleted, error) {
	r := &Deleted{
		images: images, uid: ct.UID, trial: ct.Trial,
		stores: map[string]tree{}, dirTimes: map[[2]string]unix.Timespec{},
	}
	if err := deletedImage.ReadInto(images, &r.files); err != nil {
		return nil, fmt.Errorf("failed to read the list of deleted files: %w", err)
	}
	if len(r.files) == 0 {
		return r, nil
	}
	if err := r.recover(ct); err != nil {
		r.close()
		return nil, err
	}
	if err := r.createAll(); err != nil {
		return nil, errors.Join(err, r.Finish(false))
	}
	return r, nil
}

// recover opens the stores and undoes an interrupted restore.
func (r *Deleted) recover(ct runtime.Checkpoint) error {
	binds := storeBinds(ct)
	for _, f := range r.files {
		i := slices.IndexFunc(binds, func(b runtime.Bind) bool { return b.Path == f.Store })
		if i < 0 {
			return fmt.Errorf("the checkpoint has an invalid entry for the deleted file %q in %q", f.Path, f.Store)
		}
		if _, ok := r.stores[f.Store]; ok {
			continue
		}
		t, err := openTree(binds[i].Source)
		if err != nil {
			return err
		}
		r.stores[f.Store] = t
	}

	records, err := undoLog.Read(r.images)
	mismatched := records != nil && len(records) != len(r.files)
	if err != nil || mismatched {
		return errors.Join(fmt.Errorf("the log %s of an interrupted restore is damaged", undoLog.Name), err)
	}
	r.records = records
	return r.undo()
}

func validateDeleted(files []deletedFile) error {
	for _, f := range files {
		if !f.valid() {
			return fmt.Errorf("invalid entry for the deleted file %q in %q", f.Path, f.Store)
		}
	}
	return nil
}

// valid checks an entry that may come from another host.
func (f deletedFile) valid() bool {
	clean := func(p rawPath) bool {
		return p != "." && filepath.IsLocal(string(p)) && path.Clean(string(p)) == string(p)
	}
	if !clean(f.Path) || !clean(f.Temp) || f.Size < 0 {
		return false
	}
	if f.Link != "" && !clean(f.Link) {
		return false
	}
	if !strings.HasPrefix(path.Base(string(f.Temp)), TempPrefix) {
		return false
	}

	dir := path.Dir(string(f.Temp))
	return dir == "." || strings.HasPrefix(string(f.Path), dir+"/")
}

// touchedPaths returns the deleted name, followed by its ancestors that were no directories at the time of the dump.
func (f deletedFile) touchedPaths() (paths []string) {
	for p := string(f.Path); p != path.Dir(string(f.Temp)); p = path.Dir(p) {
		paths = append(paths, p)
	}
	return paths
}

func (f deletedFile) String() string { return path.Join(f.Store, string(f.Path)) }

func (r *Deleted) createAll() error {
	records := make([]undoRecord, len(r.files))
	for i, f := range r.files {
		t := r.stores[f.Store]
		dir := [2]string{f.Store, path.Dir(string(f.Temp))}
		if _, ok := r.dirTimes[dir]; !ok {
			if st, err := t.lstat(dir[1]); err == nil {
				r.dirTimes[dir] = st.Mtim
			}
		}
		for _, p := range f.touchedPaths() {
			records[i].Before = append(records[i].Before, stateOf(t, p))
		}
		if err := r.create(t, f, i); err != nil {
			return fmt.Errorf("failed to recreate deleted file %s: %w", f, err)
		}
		records[i].Inode = stateOf(t, string(f.Temp)).Inode
	}
	if err := undoLog.Write(r.images, records); err != nil {
		return fmt.Errorf("failed to write the undo log of the restore: %w", err)
	}
	r.records = records
	return nil
}

func stateOf(t tree, name string) pathState {
	st, err := t.lstat(name)
	if err != nil {
		return pathState{}
	}
	return pathState{st.Ino, st.Mode & unix.S_IFMT}
}

// create creates the i-th file under its temporary name.
func (r *Deleted) create(t tree, f deletedFile, i int) error {
	return t.at(string(f.Temp), func(dir int, base string) (err error) {
		switch {
		case f.Link != "":
			return t.at(string(f.Link),
				func(from int, name string) error { return unix.Linkat(from, name, dir, base, 0) })
		case f.kind() == unix.S_IFREG:
			err = r.createRegular(dir, base, i)
		case f.kind() == unix.S_IFDIR:
			err = unix.Mkdirat(dir, base, 0o700)
		case f.kind() == unix.S_IFIFO:
			err = unix.Mkfifoat(dir, base, 0o600)
		case f.kind() == unix.S_IFLNK:
			err = unix.Symlinkat(string(f.Target), dir, base)
		default:
			err = fmt.Errorf("unsupported file type %#o", f.kind())
		}
		if err != nil {
			return err
		}
		return r.setAttributes(tree(dir), base, f)
	})
}

func (r *Deleted) createRegular(dir int, name string, i int) error {
	fd, err := unix.Openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), name)
	if r.trial {
		return errors.Join(file.Truncate(r.files[i].Size), file.Close())
	}
	err = contentsImage(i).ReadInto(r.images, &fileData{file, r.files[i].Size})
	return errors.Join(err, file.Close())
}

// setAttributes works on a descriptor, because another user of a shared directory could replace the name by a link.
func (r *Deleted) setAttributes(dir tree, name string, f deletedFile) error {
	fd, err := dir.open(name, unix.O_PATH)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	err = unix.Fstat(fd, &st)
	otherKind := st.Mode&unix.S_IFMT != f.kind()
	hardLinked := f.kind() != unix.S_IFDIR && st.Nlink != 1
	if err != nil || otherKind || hardLinked {
		return errors.Join(errors.New("its temporary name was replaced"), err)
	}

	uid := checkpoint.OwnID(r.uid, f.UID)
	gid := checkpoint.OwnID(r.uid, f.GID)
	if err := unix.Fchownat(fd, "", uid, gid, unix.AT_EMPTY_PATH); err != nil {
		return err
	}
	if f.kind() == unix.S_IFLNK {
		return nil
	}
	self := fmt.Sprintf("/proc/self/fd/%d", fd)
	if err := unix.Chmod(self, f.Mode&^unix.S_IFMT); err != nil {
		return err
	}
	return unix.UtimesNano(self, []unix.Timespec{unix.NsecToTimespec(f.Atime), unix.NsecToTimespec(f.Mtime)})
}

// Any reports whether the checkpoint has deleted files.
func (r *Deleted) Any() bool { return len(r.files) > 0 }

// Finish deletes the files again and verifies that every path that it has touched refers to the same file as before.
// Opened says that restored processes use the files. The error wraps runtime.ErrFilesChanged.
func (r *Deleted) Finish(opened bool) error {
	defer r.close()
	if len(r.files) == 0 || r.trial {
		return nil
	}
	if opened {
		for i, f := range r.files {
			// After an error the processes see the temporary name instead of the old one. Undo repairs the rest.
			_ = moveToOldName(r.stores[f.Store], f, r.records[i].Before[0])
			if err := undoOne(r.stores[f.Store], f, &r.records[i]); err != nil {
				return fmt.Errorf("%w: %s: %w", runtime.ErrFilesChanged, f, err)
			}
		}
	}
	err := r.undo()
	for dir, mtime := range r.dirTimes {
		_ = r.stores[dir[0]].at(dir[1], func(parent int, base string) error { // only its owner may, on NFS
			return unix.UtimesNanoAt(parent, base, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, mtime},
				unix.AT_SYMLINK_NOFOLLOW)
		})
	}
	return err
}

// moveToOldName moves the file to its old name, where undoOne deletes it. The processes then see "NAME (deleted)"
// again, which start-stop-daemon and programs that re-execute themselves rely on. A file that has taken the name waits
// under the temporary name until undoOne moves it back.
func moveToOldName(t tree, f deletedFile, before pathState) error {
	if before != (pathState{}) {
		if before.Kind == unix.S_IFDIR || f.kind() == unix.S_IFDIR {
			return nil // overlayfs cannot rename every directory
		}
		return t.rename(string(f.Temp), string(f.Path), unix.RENAME_EXCHANGE)
	}
	for _, parent := range slices.Backward(f.touchedPaths()[1:]) {
		if err := t.at(parent, func(dir int, base string) error { return unix.Mkdirat(dir, base, 0o700) }); err != nil {
			return err
		}
	}
	return t.rename(string(f.Temp), string(f.Path), unix.RENAME_NOREPLACE)
}

// undo removes everything that a restore has created, verifies the paths and removes the undo log. It is idempotent.
func (r *Deleted) undo() error {
	var changed []string
	for i, f := range r.files {
		var record *undoRecord
		if r.records != nil {
			record = &r.records[i]
		}
		if err := undoOne(r.stores[f.Store], f, record); err != nil {
			return fmt.Errorf("%w: %s: %w", runtime.ErrFilesChanged, f, err)
		}
	}
	for i, record := range r.records {
		for j, p := range r.files[i].touchedPaths() {
			if stateOf(r.stores[r.files[i].Store], p) != record.Before[j] {
				changed = append(changed, path.Join(r.files[i].Store, p))
			}
		}
	}
	r.records = nil
	if err := undoLog.Remove(r.images); err != nil {
		return err
	}
	if len(changed) > 0 {
		return fmt.Errorf("%w: %s", runtime.ErrFilesChanged, strings.Join(changed, ", "))
	}
	return nil
}

// undoOne undoes the restore of one file from any intermediate state. It deletes only the temporary name, the inode
// that the restore has created, and empty directories that did not exist before. Without a record nothing was renamed
// yet.
func undoOne(t tree, f deletedFile, record *undoRecord) error {
	temp := string(f.Temp)
	paths := f.touchedPaths()
	if record != nil {
		if len(record.Before) != len(paths) {
			return fmt.Errorf("the log %s belongs to another checkpoint", undoLog.Name)
		}
		var err error
		before := record.Before[0]
		now := stateOf(t, paths[0])
		switch {
		case now == before:
		case before != (pathState{}) && stateOf(t, temp) == before:
			err = t.rename(temp, paths[0], 0)
		case before == (pathState{}) && now.Inode == record.Inode:
			err = t.remove(paths[0])
		}
		if err != nil {
			return err
		}
		for i := 1; i < len(paths); i++ {
			if record.Before[i] == (pathState{}) && stateOf(t, paths[i]).Kind == unix.S_IFDIR {
				_ = t.remove(paths[i]) // if it is not empty, the verification reports it
			}
		}
	}
	if err := t.remove(temp); err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

func (r *Deleted) close() {
	for _, t := range r.stores {
		t.close()
	}
}
