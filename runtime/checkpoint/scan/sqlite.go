package scan

import (
	"fmt"
	"hash/maphash"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Constants of SQLite's file format.
const (
	sqliteHeader    = "SQLite format 3\x00"
	sqliteMinPage   = 512     // a database's size is a multiple of this
	sqliteLockStart = 1 << 30 // SQLite locks only the bytes from here to sqliteLockEnd
	sqliteLockEnd   = sqliteLockStart + 511
)

// databaseUsers returns the processes that use an SQLite database or a runtime.TmpfsFile.
func databaseUsers(b *budget.Budget, r runtime.ScanRequest, layouts proc.Layouts) []runtime.Process {
	finder := newDatabaseFinder(newMountTables(b), r.Init)
	var out []runtime.Process
	for _, pid := range r.PIDs {
		if found, files := finder.find(pid, layouts[pid]); len(found)+len(files) > 0 {
			p := identify(pid, proc.Status(pid))
			p.Databases = found
			p.TmpfsFiles = files
			out = append(out, p)
		}
	}
	return out
}

// databaseFinder finds the SQLite databases of one container's processes.
type databaseFinder struct {
	budget     *budget.Budget
	tables     *mountTables
	initMounts []proc.Mount
	headers    map[fileID]bool // whether a file that was read starts with sqliteHeader
}

type fileID struct{ mount, inode uint64 }

func newDatabaseFinder(tables *mountTables, init int) *databaseFinder {
	f := &databaseFinder{budget: tables.budget, tables: tables, headers: map[fileID]bool{}}
	f.initMounts, _ = tables.of(init) // it may have exited
	return f
}

// find returns the databases, and the files in a tmpfs, that a process has open or mapped.
func (f *databaseFinder) find(pid int, maps []*proc.Mapping) (out []runtime.Database, files []runtime.TmpfsFile) {
	linked := hasMapped(maps, "sqlite") || hasMapped(maps, "sqlcipher")
	seed := maphash.MakeSeed()
	listed := map[uint64]bool{} // whether a name that was seen is in out, by its hash, because a name can have 4 KiB
	defer func() { f.budget.Release(entryCost * len(listed)) }()
	check := func(name, link, fdinfo string) error {
		// SQLite unlinks its temporary databases and does not check their identity.
		if !strings.HasPrefix(name, "/") || strings.HasSuffix(name, proc.Deleted) {
			return nil
		}
		hash := maphash.String(seed, name)
		isListed, seen := listed[hash]
		repeatedMapping := seen && fdinfo == "" // a mapping tells nothing more than a descriptor
		if isListed || repeatedMapping {
			return nil
		}

		mount, is := f.isDatabase(pid, link, fdinfo, linked || hasDatabaseSuffix(name))
		isMailIndex := mount != nil && runtime.IsDovecotLog(name)
		listed[hash] = is || isMailIndex
		cost := 0
		if !seen {
			cost = entryCost
		}
		if listed[hash] {
			out = append(out, f.describe(name, link, mount))
			cost += entryCost + textCopies*len(name)
		} else if mount != nil && mount.FSType == "tmpfs" {
			files = f.addTmpfsFile(files, name, link, mount)
		}
		return f.budget.Spend("the open files", cost)
	}

	dir := proc.Path(pid, "")
	err := proc.EachDescriptor(pid, func(d proc.Descriptor) error {
		return check(d.Target, dir+"fd/"+strconv.Itoa(d.FD), dir+"fdinfo/"+strconv.Itoa(d.FD))
	})
	for _, m := range maps {
		if err == nil && m.Shared() { // SQLite maps with MAP_SHARED
			link := fmt.Sprintf("map_files/%x-%x", m.Start, m.End)
			err = check(proc.Link(pid, link), dir+link, "")
		}
	}
	return out, files // after an error, the process has exited or the budget has the error
}

func (f *databaseFinder) describe(name, link string, mount *mountinfo.Info) runtime.Database {
	d := runtime.Database{Path: name, Mount: f.mountPoint(mount)}
	d.InEngineData = nested.IsMount(mount) && mount.Minor >= runtime.FirstChosenMinor
	d.InOverlay = mount.FSType == "overlay" && d.Mount != "/"
	if !runtime.IsNumberedTmpfs(mount.FSType, d.Mount) {
		return d
	}
	var st unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st)
	if err == nil && st.Ino <= runtime.MaxTmpfsInode {
		d.TmpfsMinor = uint32(mount.Minor)
	}
	return d
}

// isDatabase reports whether the file behind a link in /proc is a database, and returns its mount. Fdinfo is "" for a
// mapping. Likely says that the file's name or the process's libraries point to SQLite.
func (f *databaseFinder) isDatabase(pid int, link, fdinfo string, likely bool) (*mountinfo.Info, bool) {
	// O_PATH and AT_STATX_DONT_SYNC send no request to a FUSE server, which may be frozen with the container.
	handle, err := unix.Open(link, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, false
	}
	defer unix.Close(handle)
	var st unix.Statx_t
	const mask = unix.STATX_TYPE | unix.STATX_INO | unix.STATX_SIZE | unix.STATX_MNT_ID
	err = unix.Statx(handle, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, mask, &st)
	if err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, false
	}
	if _, known := f.tables.byID[int(st.Mnt_id)]; !known {
		_, _ = f.tables.of(pid) // the process may have exited
	}
	mount := f.tables.byID[int(st.Mnt_id)].Info
	if mount == nil || slices.Contains(kernelFileSystems, mount.FSType) {
		return nil, false
	}
	fd := readDescriptor(fdinfo)
	switch {
	case fd.sqliteLock: // also an encrypted database, which has no header
		return mount, true
	case st.Size == 0 || isRemote(mount.FSType): // a new database has no header until its first commit
		return mount, likely && fd.sqliteFlags && !fd.otherLock
	case st.Size%sqliteMinPage != 0 || fd.writeLease: // to open the file would break the lease
		return mount, false
	}
	id := fileID{st.Mnt_id, st.Ino}
	is, known := f.headers[id]
	if !known {
		is = hasSQLiteHeader(handle)
		f.headers[id] = is
		_ = f.budget.Spend("the open files", entryCost) // the budget keeps the error
	}
	return mount, is
}

// kernelFileSystems hold no databases, and reading their files can have side effects.
var kernelFileSystems = []string{"proc", "sysfs", "cgroup", "cgroup2", "mqueue", runtime.ProcFSType}

// isRemote reports whether a file system has a server, which may run in the container and may not answer.
func isRemote(fsType string) bool {
	return slices.ContainsFunc([]string{"fuse", "nfs", "cifs", "9p"}, func(remote string) bool {
		return strings.HasPrefix(fsType, remote)
	})
}

func hasDatabaseSuffix(name string) bool {
	return slices.Contains([]string{".db", ".db3", ".sqlite", ".sqlite3"}, path.Ext(name))
}

// hasSQLiteHeader reads through a descriptor of our own. POSIX locks belong to the process that took them, so closing
// it releases none of the container's locks.
func hasSQLiteHeader(handle int) bool {
	const flags = unix.O_RDONLY | unix.O_NOATIME | unix.O_NONBLOCK | unix.O_CLOEXEC
	fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(handle), flags, 0)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	var header [len(sqliteHeader)]byte
	_, err = unix.Pread(fd, header[:], 0)
	return err == nil && string(header[:]) == sqliteHeader
}

// descriptor is what /proc/PID/fdinfo says about a file that may be a database.
type descriptor struct {
	sqliteFlags bool // opened with the flags that SQLite uses
	sqliteLock  bool // holds a lock on SQLite's lock bytes
	otherLock   bool
	writeLease  bool
}

// readDescriptor reads an fdinfo file, which has a line for each lock. The result is zero if there is no such file.
func readDescriptor(fdinfo string) (d descriptor) {
	_ = proc.Lines(fdinfo, func(line []byte) error {
		switch fields := proc.Fields(line); {
		case strings.HasPrefix(string(fields), "flags:"):
			d.sqliteFlags = fields.Flags()&(unix.O_ACCMODE|unix.O_NOFOLLOW|unix.O_APPEND) == unix.O_RDWR|unix.O_NOFOLLOW
		case strings.HasPrefix(string(fields), "lock:"):
			d.addLock(fields.Words("lock"))
		}
		return nil
	})
	return d
}

// addLock takes the words of a line such as "1: POSIX ADVISORY READ 12 00:2f:77 1073741826 1073742335".
func (d *descriptor) addLock(f []string) {
	if len(f) < 8 {
		return
	}
	start, _ := strconv.ParseInt(f[len(f)-2], 10, 64)
	end, err := strconv.ParseInt(f[len(f)-1], 10, 64) // "EOF" is not SQLite's
	sqlite := err == nil && start >= sqliteLockStart && end <= sqliteLockEnd
	d.sqliteLock = d.sqliteLock || sqlite
	d.otherLock = d.otherLock || !sqlite
	if f[1] == "LEASE" && f[3] != "READ" {
		d.writeLease = true
	}
}

// mountPoint returns where init sees the widest mount that contains m. A service's own bind mounts, such as
// PrivateTmp, thereby count as the root or the volume that they come from.
func (f *databaseFinder) mountPoint(m *mountinfo.Info) string {
	var widest *mountinfo.Info
	for _, o := range f.initMounts {
		contains := o.Major == m.Major && o.Minor == m.Minor &&
			strings.HasPrefix(m.Root+"/", strings.TrimSuffix(o.Root, "/")+"/")
		wider := widest == nil || len(o.Root) < len(widest.Root)
		if contains && wider {
			widest = o.Info
		}
	}
	if widest == nil {
		return ""
	}
	return widest.Mountpoint
}
