package ownership

import (
	"path/filepath"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// Stamps returns the stamps of the layers and volumes that have a valid record. It omits orphans.
func (s Store) Stamps() (stamps []cluster.Stamp, err error) {
	ids, err := s.Containers()
	if err != nil {
		return nil, err
	}
	volumes, err := readDir(filepath.Join(s.Dir, volumeRecords))
	if err != nil {
		return nil, err
	}
	var names []cluster.Stamp
	for _, id := range ids {
		names = append(names, cluster.Stamp{Container: id})
	}
	for _, e := range volumes {
		names = append(names, cluster.Stamp{Volume: strings.TrimSuffix(e.Name(), ".json")})
	}
	for _, name := range names {
		if r, err := s.read(name); err == nil && r.Cluster != "" {
			stamps = append(stamps, r.Stamp)
		}
	}
	return stamps, nil
}
