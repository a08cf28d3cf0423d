package inside

import (
	"archive/tar"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// setXattrs gives an open file the attributes of an entry that the policy has admitted.
func (r *Root) setXattrs(f *os.File, h *tar.Header) error {
	x := tarfile.HeaderXattrs(h)
	if value, has := x[tarfile.CapabilityXattr]; has {
		x[tarfile.CapabilityXattr] = string(r.confineCapabilities([]byte(value)))
	}
	return x.Apply(f)
}

// confineCapabilities converts a valid value of security.capability to revision 3, which names the host's ID of the
// root user that it is valid for; see capabilities(7).
func (r *Root) confineCapabilities(value []byte) []byte {
	const revision2 = 20 // bytes
	root := 0
	if len(value) > revision2 {
		root = int(binary.LittleEndian.Uint32(value[revision2:]))
	}
	value[3] = 3
	return binary.LittleEndian.AppendUint32(value[:revision2], uint32(r.hostID(root)))
}

// touch sets the times of a name in an open directory, or of the open file itself if the name is empty.
func touch(f *os.File, name string, h *tar.Header) error {
	var times []unix.Timespec
	for _, t := range []time.Time{cmp.Or(h.AccessTime, h.ModTime), h.ModTime} {
		times = append(times, unix.Timespec{Sec: t.Unix(), Nsec: int64(t.Nanosecond())})
	}
	return unix.UtimesNanoAt(int(f.Fd()), name, times, unix.AT_EMPTY_PATH|unix.AT_SYMLINK_NOFOLLOW)
}

// openDirs holds the directories of an archive that are still being filled, the innermost last. Each header has the
// path of its directory as its name.
type openDirs []*tar.Header

// leave sets the times of the directories that do not contain a path. Each new entry had changed them.
func (d *openDirs) leave(r *Root, next string) error {
	for n := len(*d); n > 0 && !strings.HasPrefix(next, (*d)[n-1].Name+"/"); n-- {
		h := (*d)[n-1]
		*d = (*d)[:n-1]
		f, err := r.openDir(h.Name, false)
		if err == nil {
			err = errors.Join(touch(f, ".", h), f.Close())
		}
		if err != nil {
			return fmt.Errorf("failed to set the times of /%s: %w", h.Name, err)
		}
	}
	return nil
}
