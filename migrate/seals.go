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

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// A cached copy keeps its snapshots. Two comparisons prove, without reading one, that it need not be sent again:
//
//   - Its files have the names, sizes and modification times of the source's. A migration keeps those, and sets the
//     time last.
//   - Each file matches the runtime.Seal that it got when it was cached.

// sealsFile holds the seals by the relative paths of their files, in the directory of the snapshots and the suspended
// memory.
const sealsFile = "seals"

// fingerprints holds a hash of the metadata of each snapshot, by name. It is "" for one that cannot be compared.
type fingerprints map[string]string

// fingerprintSnapshots returns the fingerprints of the snapshots in a saved directory.
func (h Host) fingerprintSnapshots(saved string) fingerprints {
	if saved == "" {
		return nil
	}
	dir := filepath.Join(saved, runtime.SnapshotsDir)
	entries, _ := os.ReadDir(dir) // the transfer reports errors
	all := fingerprints{}
	for _, e := range entries {
		all[e.Name()] = h.fingerprint(filepath.Join(dir, e.Name()))
	}
	return all
}

func (h Host) fingerprint(snapshot string) string {
	hash := sha256.New()
	err := eachFile(snapshot, func(path string, entry fs.FileInfo) error {
		size := entry.Size()
		if isLink(entry) && h.StatImage != nil {
			image, err := h.StatImage(path) // that also activates a logical volume
			if err != nil {
				return err
			}
			size = image.Size
		}
		if file, err := os.Stat(path); err == nil && file.Mode().IsRegular() { // a device has only its link's time
			entry = file
		}
		fmt.Fprintf(hash, "%q %d %d\n", strings.TrimPrefix(path, snapshot), size, entry.ModTime().UnixMicro())
		return nil
	})
	if err != nil {
		return ""
	}
	return hex.EncodeToString(hash.Sum(nil)[:16])
}

// eachFile calls visit for all that lies below a directory and is no directory. It follows no link.
func eachFile(dir string, visit func(path string, entry fs.FileInfo) error) error {
	return filepath.Walk(dir, func(path string, entry fs.FileInfo, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		return visit(path, entry)
	})
}

// isLink reports whether an entry stands for a disk in a storage pool.
func isLink(entry fs.FileInfo) bool { return entry.Mode()&fs.ModeSymlink != 0 }

// sealSnapshots prepares a saved directory for the cache. Its files must be on disk. After a failure the snapshots are
// only sent again.
func (h Host) sealSnapshots(saved string) {
	if saved == "" || h.removeExcept(saved, runtime.SnapshotsDir) != nil || h.SealOf == nil {
		return
	}
	seals := map[string]runtime.Seal{}
	_ = eachFile(saved, func(path string, entry fs.FileInfo) error {
		if isLink(entry) && h.RetireImage != nil {
			_ = h.RetireImage(path) // otherwise the seal of a device ends with this boot
		}
		seals[strings.TrimPrefix(path, saved)] = h.SealOf(path)
		return nil
	})
	if len(seals) == 0 {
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
	var seals map[string]runtime.Seal
	raw, _ := os.ReadFile(filepath.Join(saved, sealsFile))
	_ = json.Unmarshal(raw, &seals) // without seals nothing is kept
	checkSeal := func(path string, _ fs.FileInfo) error {
		if h.SealOf == nil || !seals[strings.TrimPrefix(path, saved)].Matches(h.SealOf(path)) {
			return errors.New("the file may have changed")
		}
		return nil
	}
	for name, has := range h.fingerprintSnapshots(saved) {
		isOffered := has != "" && has == offered[name]
		if isOffered && eachFile(filepath.Join(saved, runtime.SnapshotsDir, name), checkSeal) == nil {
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
	layer, _ := h.StatImage(entry.Layer(dir)) // a missing image lies in no pool
	if layer.Pool != cmp.Or(spec.Storage, runtime.LocalPool) {
		return true
	}
	for i := 0; ; i++ {
		volume, err := h.StatImage(entry.SnapshotVolume(dir, i))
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
