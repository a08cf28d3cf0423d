package migrate

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// A cached copy keeps its snapshots. Two comparisons prove, without reading one, that it need not be sent again:
//
//   - Its files have the names, sizes and modification times of the source's. A migration keeps those, and sets the
//     time last.
//   - They have the inode numbers and change times that they had when they were cached. Every write and every
//     replacement changes one of those, and no program can set them. That second fingerprint is the seal.

// sealsFile holds the seals, in the directory of the snapshots and the suspended memory.
const sealsFile = "seals"

// fingerprints holds a hash of the metadata of each snapshot, by name. It is "" for one that cannot be compared.
type fingerprints map[string]string

// fingerprintSnapshots returns the fingerprints of the snapshots in a saved directory, or their seals.
func fingerprintSnapshots(saved string, seal bool) fingerprints {
	if saved == "" {
		return nil
	}
	dir := filepath.Join(saved, runtime.SnapshotsDir)
	entries, _ := os.ReadDir(dir) // the transfer reports errors
	all := fingerprints{}
	for _, e := range entries {
		all[e.Name()] = fingerprint(filepath.Join(dir, e.Name()), seal)
	}
	return all
}

func fingerprint(snapshot string, seal bool) string {
	hash := sha256.New()
	err := filepath.WalkDir(snapshot, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil {
			return err
		}
		if st.Mode&unix.S_IFMT != unix.S_IFREG { // the times of a device say nothing about its data
			return errors.ErrUnsupported
		}
		entry, err := e.Info() // in a storage pool, a migration keeps the time of the link, in microseconds
		if err != nil {
			return err
		}
		modified := unix.NsecToTimeval(entry.ModTime().UnixNano())
		fmt.Fprintf(hash, "%q %d %d\n", strings.TrimPrefix(path, snapshot), st.Size, modified)
		if seal {
			fmt.Fprintln(hash, st.Ino, st.Ctim.Nano())
		}
		return nil
	})
	if err != nil {
		return ""
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// sealSnapshots prepares a saved directory for the cache. Its files must be on disk. After a failure the snapshots are
// only sent again.
func (h Host) sealSnapshots(saved string) {
	seals := fingerprintSnapshots(saved, true)
	if h.removeExcept(saved, runtime.SnapshotsDir) != nil || len(seals) == 0 {
		return
	}
	raw, _ := json.Marshal(seals)
	_ = os.WriteFile(filepath.Join(saved, sealsFile), raw, 0o600)
}

// keepSealedSnapshots deletes everything in a saved directory but the snapshots that are proven to be equal to offered
// ones, and returns their names.
func (h Host) keepSealedSnapshots(saved string, offered fingerprints) (kept []string, _ error) {
	if saved == "" {
		return nil, nil
	}
	var sealed fingerprints
	raw, _ := os.ReadFile(filepath.Join(saved, sealsFile))
	_ = json.Unmarshal(raw, &sealed) // without seals nothing is kept
	seals := fingerprintSnapshots(saved, true)
	for name, has := range fingerprintSnapshots(saved, false) {
		if has != "" && has == offered[name] && seals[name] == sealed[name] {
			kept = append(kept, name)
		}
	}
	if len(kept) == 0 {
		return nil, h.removeExcept(saved)
	}
	return kept, errors.Join(h.removeExcept(saved, runtime.SnapshotsDir),
		h.removeExcept(filepath.Join(saved, runtime.SnapshotsDir), kept...))
}

// isMisplaced reports whether a cached snapshot has an image in a storage pool that its disk has left.
func (h Host) isMisplaced(spec runtime.Spec, snapshot string) bool {
	if h.StatImage == nil {
		return false
	}
	dir := filepath.Join(h.savedDir(spec.ID), runtime.SnapshotsDir, filepath.Base(snapshot))
	layer, _ := h.StatImage(filepath.Join(dir, runtime.LayerImage)) // a missing image lies in no pool
	if layer.Pool != cmp.Or(spec.Storage, runtime.LocalPool) {
		return true
	}
	for i := 0; ; i++ {
		volume, err := h.StatImage(filepath.Join(dir, runtime.SnapshotVolumeImage(i)))
		if err != nil {
			return !errors.Is(err, fs.ErrNotExist)
		}
		hasVolume := slices.ContainsFunc(spec.Mounts, func(m runtime.DirMount) bool {
			return m.IsLocalVolume() && cmp.Or(m.Storage, runtime.LocalPool) == volume.Pool
		})
		if !hasVolume && volume.Pool != layer.Pool {
			return true
		}
	}
}

// removeExcept deletes the contents of a directory, which need not exist, except for some names.
func (h Host) removeExcept(dir string, keep ...string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if !slices.Contains(keep, e.Name()) {
			err = errors.Join(err, h.RemoveImages(filepath.Join(dir, e.Name())))
		}
	}
	return err
}
