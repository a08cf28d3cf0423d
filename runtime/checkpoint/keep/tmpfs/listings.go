package tmpfs

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// largeDirectory is the size from which glibc may need several calls to list a directory. A tmpfs counts 20 bytes for
// each entry.
const largeDirectory = 100 * 20

// checkListings fails if a frozen process has listed only a part of a large directory. Its offset would select other
// entries in the new file system, so it would miss some.
func checkListings(pids []int, device uint64, t *tree) error {
	large := map[fileID]*file{}
	for _, f := range t.files {
		if f.is(unix.S_IFDIR) && f.size >= largeDirectory {
			large[fileID{device, f.inode}] = f
		}
	}
	if len(large) == 0 {
		return nil
	}

	for _, pid := range pids {
		fds, _ := proc.Descriptors(pid) // a zombie has none
		for _, d := range fds {
			if !strings.HasPrefix(d.Target, "/") {
				continue
			}
			dir := large[identify(pid, "fd/"+strconv.Itoa(d.FD))]
			if dir != nil && dir.continuesAt(int64(proc.FDInfoHead(pid, d.FD).Int("pos"))) {
				return fmt.Errorf("process %s %s is listing %s; try again when it has finished",
					proc.Guest(pid), proc.Name(pid), d.Target)
			}
		}
	}
	return nil
}

// continuesAt reports whether an offset in a directory is neither its start nor its end.
func (f *file) continuesAt(offset int64) bool {
	if offset == 0 {
		return false
	}
	fd, err := f.view.open(f.path, f.inode, unix.O_DIRECTORY)
	if err != nil {
		return true
	}
	defer unix.Close(fd)
	if _, err := unix.Seek(fd, offset, io.SeekStart); err != nil {
		return true
	}
	n, _ := unix.Getdents(fd, make([]byte, 512))
	return n != 0
}
