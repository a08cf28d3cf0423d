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
)

// setXattrs gives an open file the user attributes and the capabilities of its entry. Call it after chown, which removes
// capabilities. The container could set no other attribute, apart from ACLs.
func (r *Root) setXattrs(f *os.File, h *tar.Header) error {
	for key, text := range h.PAXRecords {
		name, ok := strings.CutPrefix(key, "SCHILY.xattr.")
		value, err := []byte(text), error(nil)
		if ok && name == "security.capability" {
			value, err = r.confineCapabilities(value)
		} else if !ok || !strings.HasPrefix(name, "user.") {
			continue
		}
		if err == nil {
			err = unix.Setxattr(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), name, value, 0)
		}
		if err != nil {
			return fmt.Errorf("failed to set the extended attribute %q: %w", name, err)
		}
	}
	return nil
}

// confineCapabilities converts a value of security.capability to revision 3, which names the host's ID of the root
// user that it is valid for; see capabilities(7).
func (r *Root) confineCapabilities(value []byte) ([]byte, error) {
	const revision2, revision3 = 20, 24 // sizes
	root := 0
	switch len(value) {
	case revision2:
	case revision3:
		root = int(binary.LittleEndian.Uint32(value[revision2:]))
	default:
		return nil, errors.New("its format is unknown")
	}
	value[3] = 3
	return binary.LittleEndian.AppendUint32(value[:revision2], uint32(r.hostID(root))), nil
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
