package scan

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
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
func databaseUsers(r runtime.ScanRequest, layouts proc.Layouts) []runtime.Process {
	finder := newDatabaseFinder(r.Init)
	var out []runtime.Process
	for _, pid := range r.PIDs {
		if found, files := finder.find(pid, layouts[pid]); len(found)+len(files) > 0 {
			out = append(out, runtime.Process{
				PID: pid, GuestPID: proc.Guest(pid).PID(), Name: proc.Status(pid).Text("Name"), Unit: unit(pid),
				Databases: found, TmpfsFiles: files,
			})
		}
	}
	return out
}

// databaseFinder finds the SQLite databases of one container's processes.
type databaseFinder struct {
	initMounts []proc.Mount
	mounts     map[uint64]*mountinfo.Info // by mount id, of all mount namespaces met so far
	headers    map[fileID]bool            // whether a file that was read starts with sqliteHeader
}

type fileID struct{ mount, inode uint64 }

func newDatabaseFinder(init int) *databaseFinder {
	f := &databaseFinder{mounts: map[uint64]*mountinfo.Info{}, headers: map[fileID]bool{}}
	f.initMounts = f.readMounts(init)
	return f
}

func (f *databaseFinder) readMounts(pid int) []proc.Mount {
	mounts, _ := proc.Mounts(pid) // the process may have exited
	for _, m := range mounts {
		f.mounts[uint64(m.ID)] = m.Info
	}
	return mounts
}

// find returns the databases, and the files in a tmpfs, that a process has open or mapped.
func (f *databaseFinder) find(pid int, maps []*proc.Mapping) (out []runtime.Database, files []runtime.TmpfsFile) {
	dir := proc.Path(pid, "")
	linked := hasMapped(maps, "sqlite") || hasMapped(maps, "sqlcipher")
	seen := map[string]bool{}
	check := func(link, fdinfo string) {
		name, err := os.Readlink(link)
		// SQLite unlinks its temporary databases and does not check their identity.
		if err != nil || !strings.HasPrefix(name, "/") || strings.HasSuffix(name, proc.Deleted) {
			return
		}
		if fdinfo == "" && seen[name] { // a mapping tells nothing more than a descriptor
			return
		}
		seen[name] = true
		if slices.ContainsFunc(out, func(d runtime.Database) bool { return d.Path == name }) {
			return
		}
		mount, is := f.isDatabase(pid, link, fdinfo, linked || hasDatabaseSuffix(name))
		isMailIndex := mount != nil && runtime.IsDovecotLog(name)
		if is || isMailIndex {
			out = append(out, f.describe(name, link, mount))
		} else if mount != nil && mount.FSType == "tmpfs" {
			files = f.addTmpfsFile(files, name, link, mount)
		}
	}
	fds, _ := os.ReadDir(dir + "fd")
	for _, fd := range fds {
		check(dir+"fd/"+fd.Name(), dir+"fdinfo/"+fd.Name())
	}
	for _, m := range maps {
		if m.Shared() { // SQLite maps with MAP_SHARED
			check(fmt.Sprintf("%smap_files/%x-%x", dir, m.Start, m.End), "")
		}
	}
	return out, files
}

func (f *databaseFinder) describe(name, link string, mount *mountinfo.Info) runtime.Database {
	d := runtime.Database{Path: name, Mount: f.mountPoint(mount)}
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
	if f.mounts[st.Mnt_id] == nil {
		f.readMounts(pid)
	}
	mount := f.mounts[st.Mnt_id]
	if mount == nil || slices.Contains(kernelFileSystems, mount.FSType) {
		return nil, false
	}
	fields, _ := proc.ReadFields(fdinfo) // empty for a mapping
	fd := parseDescriptor(fields)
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

func parseDescriptor(fdinfo proc.Fields) (d descriptor) {
	d.sqliteFlags = fdinfo.Flags()&(unix.O_ACCMODE|unix.O_NOFOLLOW|unix.O_APPEND) == unix.O_RDWR|unix.O_NOFOLLOW
	for _, f := range fdinfo.All("lock") { // 1: POSIX ADVISORY READ 12 00:2f:77 1073741826 1073742335
		if len(f) < 8 {
			continue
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
	return d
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
