// Package standby keeps the copy of one container's disks on the standby's host. A complete copy is always exactly one
// sync, whenever the process or the host dies: a sync is written to a journal first, and the journal is replayed before
// the images are used. The package owns the copy's directory, and knows nothing of the cluster.
//
// The one rule for callers: only Status, Label, Touch and CheckWritable may be called while another call or a Writer
// uses the same copy.
package standby

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// Files in the directory of a copy, beside the images.
const (
	labelFile   = "label.json"
	stateFile   = "state.json" // exists only while the copy is complete; its modification time is Status.SyncedAt
	journalFile = "journal"    // a complete sync that may not be in the images yet
	partialFile = "journal.part"
)

// Disks manages the images of a copy; rootfs.Layers implements it.
type Disks interface {
	// WriteImage opens or creates an image, sets its size and reserves its space. A pool other than "" replaces an
	// image that lies in another one.
	WriteImage(image, pool string, size int64, limit runtime.Space) (runtime.RawImage, error)
	StatImage(image string) (runtime.ImageInfo, error)
	// MarkImage and VerifyImage are Mark and Verify of runtime.Storage.
	MarkImage(image string) error
	VerifyImage(image string) (runtime.Integrity, error)
	// RemoveImages is os.RemoveAll for a path that may be an image.
	RemoveImages(path string) error
}

// Copy is the directory of one standby copy. It need not exist.
type Copy struct {
	Dir   string
	Disks Disks
	// Pools holds the storage pool that Open gives each image, by volume. An image without one stays where it is.
	Pools map[string]string

	failpoint func(step string) error // nil outside tests
}

// DiskInfo describes one image of a copy.
type DiskInfo struct {
	Volume string        `json:"volume,omitempty"` // the volume's source; empty for the layer
	Size   int64         `json:"size"`             // of the image, in bytes
	Limit  runtime.Space `json:"limit"`
}

// state describes a complete copy.
type state struct {
	Disks    []DiskInfo `json:"disks"`
	Final    string     `json:"final,omitempty"`
	Released bool       `json:"released,omitempty"` // images may have been moved away
	Altered  bool       `json:"altered,omitempty"`  // see Status; the images no longer show it
}

// Status describes a copy.
type Status struct {
	Complete  bool      // the copy holds a whole sync, and none of its images is missing
	Released  bool      // Release was called; the copy is not complete any more
	SyncedAt  time.Time // as given to the last Commit; after a crash it may be an earlier value
	Final     string    // as given to the last Commit
	LabeledAt time.Time // the last time of SetLabel or Touch
	// Altered means that another program has written to an image, or has restored an older one. The copy does not hold
	// its last sync then. The first Commit of the next Writer repairs it.
	Altered bool
	// Unproven means that a seal is missing, so the copy must be compared before it is called equal to anything.
	Unproven bool

	justAltered bool // the images show it
}

func (c Copy) path(name string) string { return filepath.Join(c.Dir, name) }

// Image returns the path of the image of a volume, or of the layer for "".
func (c Copy) Image(volume string) string {
	if volume == "" {
		return entry.Layer(c.Dir)
	}
	return entry.StandbyVolume(c.Dir, volume)
}

func (c Copy) step(name string) error {
	if c.failpoint == nil {
		return nil
	}
	return c.failpoint(name)
}

// Status returns the status of the copy.
func (c Copy) Status() (Status, error) {
	_, st, err := c.load()
	return st, err
}

func (c Copy) load() (s state, st Status, err error) {
	info, err := os.Stat(c.path(stateFile))
	found := false
	if err == nil {
		found, err = c.readJSON(stateFile, &s)
	}
	if !found {
		return s, st, ignoreMissing(err)
	}
	st = Status{Complete: !s.Released, Released: s.Released, SyncedAt: info.ModTime(), Final: s.Final}
	if label, err := os.Stat(c.path(labelFile)); err == nil {
		st.LabeledAt = label.ModTime()
	}
	for _, d := range s.Disks {
		image, err := c.Disks.StatImage(c.Image(d.Volume))
		if ignoreMissing(err) != nil {
			return s, Status{}, err
		}
		st.Complete = st.Complete && err == nil && image.Size >= d.Size
		if !st.Complete {
			continue
		}
		integrity, err := c.verify(c.Image(d.Volume))
		if err != nil {
			return s, Status{}, err
		}
		st.Unproven = st.Unproven || integrity == runtime.Unproven
		st.justAltered = st.justAltered || integrity == runtime.Changed || integrity == runtime.RolledBack
	}
	st.Altered = s.Altered || st.justAltered
	return s, st, nil
}

// verify is VerifyImage without the result Diverged. A sync that brings a new mount by the owner causes that too,
// from its first write until its mark. Its journal exists for all of that time.
func (c Copy) verify(image string) (runtime.Integrity, error) {
	for range 2 { // the sync may end between the two checks
		found, err := c.Disks.VerifyImage(image)
		if err != nil || found != runtime.Diverged {
			return found, err
		}
		if _, err := os.Stat(c.path(journalFile)); err == nil {
			return runtime.Unproven, nil
		}
	}
	return runtime.Changed, nil
}

// loadForWriting is load before a write to the images, which ends what their seals and marks show. It stores that.
func (c Copy) loadForWriting() (state, Status, error) {
	s, st, err := c.load()
	if err != nil || !st.justAltered {
		return s, st, err
	}
	s.Altered = true
	return s, st, c.saveState(s, st.SyncedAt)
}

// mark marks the images of some disks.
func (c Copy) mark(disks []DiskInfo) error {
	for _, d := range disks {
		if err := c.Disks.MarkImage(c.Image(d.Volume)); err != nil {
			return err
		}
	}
	return nil
}

// Label reads what SetLabel has stored. It reports false if the label is missing or damaged.
func (c Copy) Label(to any) (bool, error) { return c.readJSON(labelFile, to) }

// SetLabel durably stores a value that says whose copy this is. It creates the directory.
func (c Copy) SetLabel(value any) error {
	if _, err := os.Stat(c.Dir); err != nil {
		parent := filepath.Dir(c.Dir)
		if err := os.MkdirAll(c.Dir, 0o700); err != nil {
			return err
		}
		// A later call finds the directory and repeats none of these steps, so each is tried.
		if err := errors.Join(atomicfile.Sync(parent), atomicfile.Sync(filepath.Dir(parent)),
			formatversion.Standby.Raise(c.Dir, formatversion.First)); err != nil {
			return err
		}
	}
	return c.writeJSON(labelFile, value)
}

// Touch sets Status.LabeledAt. It needs no free space.
func (c Copy) Touch(at time.Time) error { return os.Chtimes(c.path(labelFile), at, at) }

// probeFile is written by CheckWritable, and workingSpace is what a takeover and the first writes of a boot need.
const (
	probeFile    = "probe"
	workingSpace = 16 << 20 // bytes
)

// CheckWritable fails unless the images of a complete copy can be written, and their disk has space and accepts a
// write. It may be called at any time.
func (c Copy) CheckWritable() error {
	s, _, err := c.load()
	for _, d := range s.Disks {
		err = errors.Join(err, unix.Access(c.Image(d.Volume), unix.W_OK))
	}
	var st unix.Statfs_t
	if err = errors.Join(err, unix.Statfs(c.Dir, &st)); err != nil {
		return err
	}
	if int64(st.Bavail)*st.Bsize < min(hostReserve, int64(st.Blocks)*st.Bsize/40)/2+workingSpace {
		return unix.ENOSPC
	}
	f, err := os.OpenFile(c.path(probeFile), os.O_WRONLY|os.O_CREATE|unix.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(make([]byte, 4096))
	return errors.Join(err, f.Close(), ignoreMissing(os.Remove(f.Name())))
}

// Invalidate durably makes the copy incomplete. The images stay, so that the next sync needs only the differences.
func (c Copy) Invalidate() error {
	for _, name := range []string{stateFile, journalFile} {
		if err := ignoreMissing(os.Remove(c.path(name))); err != nil {
			return err
		}
		if err := ignoreMissing(atomicfile.Sync(c.Dir)); err != nil {
			return err
		}
	}
	return nil
}

// Release finishes the last sync, and returns the disks whose images the caller may now move away, the layer last.
// After a crash it returns those that are left. It returns nothing for an incomplete copy.
func (c Copy) Release() ([]DiskInfo, error) {
	s, st, err := c.recover()
	usable := st.Complete || st.Released
	if err != nil || !usable {
		return nil, err
	}
	s.Released = true
	if err := c.writeJSON(stateFile, s); err != nil { // this also makes the removal of the journal durable
		return nil, err
	}
	slices.Reverse(s.Disks)
	return slices.DeleteFunc(s.Disks, func(d DiskInfo) bool {
		_, err := os.Lstat(c.Image(d.Volume))
		return errors.Is(err, fs.ErrNotExist)
	}), nil
}

// Reinstate undoes Release. The images must be back, and hold the state of one instant that is not before syncedAt.
func (c Copy) Reinstate(syncedAt time.Time) error {
	s, _, err := c.load()
	if err != nil {
		return err
	}
	if err := c.mark(s.Disks); err != nil {
		return err
	}
	return c.saveState(state{Disks: s.Disks, Altered: s.Altered}, syncedAt)
}

// Declare makes the copy complete, after the caller has put the images of some disks into it. The layer comes first.
func (c Copy) Declare(disks []DiskInfo) error { return c.saveState(state{Disks: disks}, time.Now()) }

// Empty deletes everything but the label and the format version.
func (c Copy) Empty() error { return errors.Join(c.Invalidate(), c.removeExcept(nil)) }

// Remove deletes the copy.
func (c Copy) Remove() error {
	if err := c.Empty(); err != nil { // the label goes last
		return err
	}
	return os.RemoveAll(c.Dir)
}

// removeExcept deletes all files of an incomplete copy but its label, its format and the images of some disks.
func (c Copy) removeExcept(disks []DiskInfo) error {
	entries, err := os.ReadDir(c.Dir)
	for _, e := range entries {
		name := c.path(e.Name())
		if e.Name() != labelFile && e.Name() != formatversion.Standby.File() &&
			!slices.ContainsFunc(disks, func(d DiskInfo) bool { return c.Image(d.Volume) == name }) {
			err = errors.Join(err, c.Disks.RemoveImages(name))
		}
	}
	return ignoreMissing(err)
}

func (c Copy) readJSON(name string, to any) (found bool, err error) {
	raw, err := os.ReadFile(c.path(name))
	return err == nil && json.Unmarshal(raw, to) == nil, ignoreMissing(err)
}

// writeJSON replaces a file durably, unless it has the same content.
func (c Copy) writeJSON(name string, value any) error {
	raw, err := json.Marshal(value)
	if old, _ := os.ReadFile(c.path(name)); err != nil || slices.Equal(old, raw) {
		return err
	}
	if err := atomicfile.WriteFile(c.path(name), raw, 0o600); err != nil {
		return fmt.Errorf("failed to write %s: %w", c.path(name), err)
	}
	return nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
