package rootfs

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// These empty files are next to volumeData. They are part of the image, so migrations and standbys copy them.
const (
	seedingMark  = "seeding" // volumeData holds an incomplete copy, which no container can have changed
	copiedPrefix = "copied-" // it holds a copy that a running container may not have got; see copiedMark
	usedMark     = "used"    // the volume is never seeded again
)

// seedMarks records how far a volume is seeded.
type seedMarks struct{ top *os.File }

// withMarks locks the marks of a volume during a call, because several containers may start at once.
func (v *Volumes) withMarks(f runtime.DirMount, use func(seedMarks) error) error {
	image, err := v.storage.Open(v.image(f.Source))
	if err != nil {
		return err
	}
	defer image.Close()
	top, err := os.Open(below(image, "."))
	if err != nil {
		return err
	}
	defer top.Close()
	if err := unix.Flock(int(top.Fd()), unix.LOCK_EX); err != nil {
		return os.NewSyscallError("flock", err)
	}
	return use(seedMarks{top})
}

func (m seedMarks) has(mark string) (bool, error) {
	_, err := os.Lstat(below(m.top, mark))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// copied returns the mark with copiedPrefix, or "".
func (m seedMarks) copied() string {
	found, _ := filepath.Glob(below(m.top, copiedPrefix+"*")) // the pattern is valid
	if len(found) == 0 {
		return ""
	}
	return filepath.Base(found[0])
}

// begin reports whether the files of a volume without usedMark may be replaced. It sets seedingMark if so.
// markOfCopy returns the copiedMark of the current files.
func (m seedMarks) begin(isEmpty, onlyReads bool, markOfCopy func() string) (bool, error) {
	if mark := m.copied(); mark != "" {
		if mark == markOfCopy() {
			return true, m.rename(mark, seedingMark)
		}
		if onlyReads { // the container that the copy came from may still need a new one
			return false, nil
		}
		return false, m.rename(mark, usedMark)
	}
	wasInterrupted, err := m.has(seedingMark)
	if err != nil {
		return false, err
	}
	if !wasInterrupted && !isEmpty {
		_ = os.WriteFile(below(m.top, usedMark), nil, 0o600) // a full volume must not prevent the start
		return false, nil
	}
	if err := os.WriteFile(below(m.top, seedingMark), nil, 0o600); err != nil {
		return false, err
	}
	return true, m.top.Sync()
}

// abandon leaves an empty volume new.
func (m seedMarks) abandon() error {
	if err := os.Remove(below(m.top, seedingMark)); err != nil {
		return err
	}
	return m.top.Sync()
}

func (m seedMarks) keepCopy() error {
	if mark := m.copied(); mark != "" {
		return m.rename(mark, usedMark)
	}
	return nil
}

func (m seedMarks) rename(from, to string) error {
	if err := os.Rename(below(m.top, from), below(m.top, to)); err != nil {
		return err
	}
	return m.top.Sync()
}

// copiedMark returns a name that depends on the origin of a copy, and on the time of the last change of each of its
// files. It returns usedMark if the files cannot be listed, because a change could then go unnoticed. It also
// depends on the boot of the kernel, because a power failure can keep a write and lose its change time.
func copiedMark(data *os.File, bootID string, container int, covered string) string {
	digest := sha256.New()
	fmt.Fprintln(digest, bootID, container, covered)
	err := filepath.WalkDir(below(data, "."), func(path string, _ fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil {
			err = unix.Lstat(path, &st)
		}
		fmt.Fprintln(digest, st.Ino, st.Size, st.Ctim.Nano())
		return err
	})
	if err != nil {
		return usedMark
	}
	return fmt.Sprintf("%s%x", copiedPrefix, digest.Sum(nil))
}
