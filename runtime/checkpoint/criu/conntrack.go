package criu

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// dropConntrackImages removes CRIU's copy of the conntrack entries, which it would restore without their NAT. The
// container's firewall has its own. Only a CRIU without our patches writes that copy.
func dropConntrackImages(images string) error {
	// netns-ct and netns-exp, which holds the same entries
	found, err := fs.Glob(os.DirFS(images), "netns-[ce][tx]*.img")
	for _, name := range found {
		err = errors.Join(err, os.Remove(filepath.Join(images, name)))
	}
	return err
}
