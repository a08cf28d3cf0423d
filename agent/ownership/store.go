// Package ownership protects the layers and volumes on one host. It stores an ownership record with each of them,
// refuses to use data that is missing, and keeps data that the cluster does not claim as orphans.
//
// It owns the records and the directory of orphans, and treats the directories of containers and volumes as opaque. The
// one rule for callers: call Guard.Prepare before an operation that would create a missing layer or volume, and
// Guard.Confirm before anything is written to them.
package ownership

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
)

// Names below Store.Dir. Everything is on the file system of the data, so that a rename moves a directory and a record
// is absent whenever that file system is.
const (
	recordFile    = "owner.json"    // in a container's directory
	volumeRecords = "volume-owners" // holds SOURCE.json
	orphansDir    = "orphans"       // holds ID/orphanFile and ID/orphanData
	orphanFile    = "orphan.json"
	orphanData    = "data"
	orphanRemoved = "removed" // orphanData while it is deleted
)

// Store reads and writes the ownership records and orphans of a host.
type Store struct {
	Dir string // holds one directory per container, named by its CTID
}

// Reserve returns the space that is kept for the steps that free space or move a container's disks away.
func (s Store) Reserve() reserve.Dir { return reserve.OfContainers(s.Dir) }

func (s Store) containerDir(id int) string { return filepath.Join(s.Dir, strconv.Itoa(id)) }

func (s Store) volumeDir(source string) string { return filepath.Join(s.Dir, runtime.Volumes, source) }

// imagePath returns where the image of a layer or volume is while its container is on this host.
func (s Store) imagePath(of cluster.Stamp) string {
	if of.Volume != "" {
		return entry.Volume(s.volumeDir(of.Volume))
	}
	return entry.Layer(s.containerDir(of.Container))
}

// recordPath returns the file of the record that has a stamp.
func (s Store) recordPath(st cluster.Stamp) string {
	if st.Volume != "" {
		return filepath.Join(s.Dir, volumeRecords, st.Volume+".json")
	}
	return filepath.Join(s.containerDir(st.Container), recordFile)
}

// read returns the stored record of the container or volume that a stamp names. A record that is absent, damaged or
// names something else is returned without a cluster.
func (s Store) read(of cluster.Stamp) (cluster.OwnerRecord, error) {
	none := cluster.OwnerRecord{Stamp: cluster.Stamp{Container: of.Container, Volume: of.Volume}}
	raw, err := os.ReadFile(s.recordPath(of))
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil
	}
	if err != nil {
		return none, fmt.Errorf("failed to read an ownership record: %w", err)
	}
	var r cluster.OwnerRecord
	if json.Unmarshal(raw, &r) != nil {
		return none, nil
	}
	lacksSettings := r.Volume == "" && r.Settings == nil
	if r.Volume != of.Volume || lacksSettings {
		return none, nil
	}
	if r.Container != of.Container { // somebody renamed the directory: the settings are still its own
		r.Stamp = none.Stamp
	}
	r.Version = s.version(of)
	return r, nil
}

// Record returns the ownership record of a container's layer. One that is absent or damaged has no cluster.
func (s Store) Record(id int) (cluster.OwnerRecord, error) {
	return s.read(cluster.Stamp{Container: id})
}

// Write stores a record durably, unless the same one is stored. It creates the directory that holds the record.
func (s Store) Write(r cluster.OwnerRecord) error {
	if err := makeDir(filepath.Dir(s.recordPath(r.Stamp))); err != nil {
		return fmt.Errorf("failed to write an ownership record: %w", err)
	}
	return s.rewrite(r)
}

// install is Write for a copy that arrives from another host. It also stores the record's version.
func (s Store) install(r cluster.OwnerRecord) error {
	if err := s.Write(r); err != nil {
		return err
	}
	if r.Volume != "" {
		dir := s.volumeDir(r.Volume)
		if err := makeDir(filepath.Dir(dir)); err != nil {
			return err
		}
		if err := makeDir(dir); err != nil {
			return err
		}
	}
	return s.setVersion(r.Stamp)
}

// rewrite is Write for a directory that must exist.
func (s Store) rewrite(r cluster.OwnerRecord) error {
	r.Version = "" // it has its own file
	if err := writeJSON(s.recordPath(r.Stamp), r); err != nil {
		return fmt.Errorf("failed to write an ownership record: %w", err)
	}
	return nil
}

// hasContainer reports whether a container's directory holds anything but a record that was never finished.
func (s Store) hasContainer(id int) (bool, error) {
	entries, err := readDir(s.containerDir(id))
	return slices.ContainsFunc(entries,
		func(e fs.DirEntry) bool { return !atomicfile.IsTemp(e.Name(), recordFile) }), err
}

// Containers returns the CTIDs that have a directory.
func (s Store) Containers() (ids []int, err error) {
	entries, err := readDir(s.Dir)
	for _, e := range entries {
		if id, err := strconv.Atoi(e.Name()); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
}

// syncLayer makes the existence of a container's layer durable.
func (s Store) syncLayer(id int) error {
	entries, err := readDir(s.containerDir(id))
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "layer") {
			err = errors.Join(err, atomicfile.Sync(filepath.Join(s.containerDir(id), e.Name())))
		}
	}
	return errors.Join(err, atomicfile.Sync(s.containerDir(id)))
}

func (s Store) orphanPath(id string, part ...string) string {
	return filepath.Join(append([]string{s.Dir, orphansDir, id}, part...)...)
}

// OrphanDir returns the directory that holds an orphan's data.
func (s Store) OrphanDir(id string) string { return s.orphanPath(id, orphanData) }

// OrphanIDs returns the IDs of the orphans, sorted.
func (s Store) OrphanIDs() (ids []string, err error) {
	entries, err := readDir(filepath.Join(s.Dir, orphansDir))
	for _, e := range entries {
		if exists(s.OrphanDir(e.Name())) { // else a crash interrupted its creation or removal
			ids = append(ids, e.Name())
		}
	}
	return ids, err
}

// Orphans returns the orphans, sorted by ID and without their host.
func (s Store) Orphans() ([]cluster.Orphan, error) {
	ids, err := s.OrphanIDs()
	if err != nil {
		return nil, err
	}
	all := make([]cluster.Orphan, len(ids))
	for i, id := range ids {
		raw, err := os.ReadFile(s.orphanPath(id, orphanFile))
		if err == nil {
			err = json.Unmarshal(raw, &all[i])
		}
		if err != nil { // one damaged file must not hide the others
			all[i] = cluster.Orphan{Name: id, Reason: "its description cannot be read: " + err.Error()}
		}
		all[i].ID = id
	}
	return all, nil
}

// addOrphan writes an orphan's description and calls move to rename its data into place. It returns the orphan's ID.
func (s Store) addOrphan(o cluster.Orphan, move func(to string) error) (string, error) {
	suffix := make([]byte, 4)
	_, _ = rand.Read(suffix) // never fails
	o.Name = nameOf(o.Record)
	o.Record.Role = ""
	o.ID = o.Name + "-" + hex.EncodeToString(suffix)
	o.Since = time.Now().UTC()
	s.Reserve().FreeIfFull() // only an orphan can be deleted by a user
	err := makeDir(filepath.Join(s.Dir, orphansDir))
	if err == nil {
		err = makeDir(s.orphanPath(o.ID))
	}
	if err == nil {
		err = writeJSON(s.orphanPath(o.ID, orphanFile), o)
	}
	if err == nil {
		err = move(s.OrphanDir(o.ID))
	}
	if err != nil {
		return "", errors.Join(fmt.Errorf("failed to keep %s as an orphan: %w", o.Name, err), s.removeDescription(o.ID))
	}
	return o.ID, atomicfile.Sync(s.orphanPath(o.ID))
}

// removeDescription removes what is left of an orphan whose data is gone.
func (s Store) removeDescription(id string) error {
	if exists(s.OrphanDir(id)) {
		return nil
	}
	return os.RemoveAll(s.orphanPath(id))
}

// nameOf returns the name of the container or volume of a record. The name is safe in a path.
func nameOf(r cluster.OwnerRecord) string {
	name := ""
	fallback := fmt.Sprintf("ct%d", r.Container)
	switch {
	case r.Settings != nil:
		name = r.Settings.Name
	case r.Volume != "" && len(r.Volumes) > 0:
		name = r.Volumes[0].Name
		fallback = "volume"
	case r.Volume != "":
		name = strings.TrimSuffix(r.Volume, filepath.Ext(r.Volume))
		fallback = "volume"
	}
	if cluster.CheckName("orphan", name) != nil {
		return fallback
	}
	return name
}

// TemplateUsers maps the digests of templates to a description of one layer on this host that needs each. The key ""
// stands for an orphan that may need any template.
func (s Store) TemplateUsers() (map[string]string, error) {
	ids, err := s.Containers() // before the orphans, because a directory may become one meanwhile
	if err != nil {
		return nil, err
	}
	users := map[string]string{}
	for _, id := range ids {
		r, err := s.read(cluster.Stamp{Container: id})
		if err != nil {
			return nil, err
		}
		for _, t := range r.Templates {
			users[t.Digest] = "the layer of " + nameOf(r)
		}
	}
	orphans, err := s.Orphans()
	for _, o := range orphans {
		if !o.IsVolume() && o.Record.Settings == nil {
			users[""] = "orphan " + o.ID + ", whose template is unknown"
		}
		for _, t := range o.Record.Templates {
			users[t.Digest] = "orphan " + o.ID
		}
	}
	return users, err
}

// writeJSON replaces a file atomically and durably, unless it has the same content.
func writeJSON(path string, value any) error {
	raw, err := json.MarshalIndent(value, "", "\t")
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, raw) {
		return nil
	}
	return atomicfile.WriteFile(path, raw, 0o600)
}

// makeDir durably creates a directory that only root can enter, unless it exists.
func makeDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(dir))
}

// readDir treats a missing directory as an empty one.
func readDir(dir string) ([]fs.DirEntry, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return entries, err
}

// exists reports false only if the path is known not to exist.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
