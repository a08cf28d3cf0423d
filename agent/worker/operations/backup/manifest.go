package backup

import (
	"encoding/json"
	"os"
	"path"
	"path/filepath"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// The files of a backup, apart from those of package tree.
const (
	manifestFile = "manifest.json"
	templateFile = "template.tar.zst"
)

// compactVersion is the first version of formatversion.Backup that has the compact form of sparse files.
const compactVersion = 2

// manifest is the content of manifestFile.
type manifest struct {
	cluster.Manifest
	Disks []disk `json:"disks,omitempty"` // the layer comes first
}

// disk describes the layer or a volume.
type disk struct {
	Volume string `json:"volume,omitempty"` // its name; empty: the layer
	Dir    string `json:"dir"`              // in the tree
	// Bytes and Files are the most space and inodes that its restore needs.
	Bytes int64 `json:"bytes"`
	Files int64 `json:"files"`
}

// isNewVolume reports whether a volume has nothing but its empty directory, not even the mark of a start. The next
// start of its container fills it with the files that it covers.
func (d disk) isNewVolume() bool { return d.Volume != "" && d.Files == 1 }

var errDamagedManifest = cluster.Refuse(cluster.ErrInvalid, "the manifest of the backup is damaged; use another backup")

func parseManifest(raw []byte) (*manifest, error) {
	m := &manifest{}
	err := json.Unmarshal(raw, m)
	// The other keys of a newer manifest may have other types.
	if newer := formatversion.Backup.Check("the backup", m.Version); newer != nil {
		return nil, newer
	}
	if err != nil {
		return nil, errDamagedManifest
	}
	return m, nil
}

// check accepts the manifest of a container whose disks have distinct directories in the tree.
func (m *manifest) check() error {
	if err := m.Check(cluster.BackupOfContainer); err != nil {
		return err
	}
	if len(m.Disks) == 0 || len(m.Disks) > 1+cluster.MaxMounts {
		return errDamagedManifest
	}
	if m.Disks[0].Dir != tree.Layer || m.Disks[0].Volume != "" {
		return errDamagedManifest
	}
	dirs := map[string]bool{}
	volumes := map[string]bool{}
	for i, d := range m.Disks {
		const largest = 1 << 50
		inVolumes := d.Dir == path.Clean(d.Dir) && path.Dir(d.Dir) == tree.Volumes
		misplaced := i > 0 && !inVolumes
		duplicate := dirs[d.Dir] || volumes[d.Volume]
		invalidSize := min(d.Bytes, d.Files) < 0 || max(d.Bytes, d.Files) > largest
		if misplaced || duplicate || invalidSize {
			return errDamagedManifest
		}
		dirs[d.Dir] = true
		volumes[d.Volume] = true
	}
	return nil
}

// write creates manifestFile in dir and returns its size.
func (m *manifest) write(dir string) (int64, error) {
	raw, err := json.MarshalIndent(m, "", "\t")
	if err != nil {
		return 0, err
	}
	return int64(len(raw)), os.WriteFile(filepath.Join(dir, manifestFile), raw, 0o600)
}
