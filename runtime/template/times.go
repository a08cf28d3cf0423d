//go:build linux

package template

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// resetNewTimes gives the time epoch to the files and directories that an import has created or changed since it began.
// A container then sees the same times on every host, and after a restore. It refuses a tree that pack could not list
// within maxListings, unless the tree was accepted before.
func resetNewTimes(ctx context.Context, tree string, began time.Time, accepted bool) error {
	top, err := fstree.Open(tree, ".")
	if err != nil {
		return err
	}
	defer top.Close()
	now := time.Now()
	var listed listings
	return new(fstree.Reader).Walk(ctx, top, func(e *fstree.Entry) error {
		if err := listed.add(e.Name); err != nil && !accepted {
			return err
		}
		if modified := time.Unix(e.Mtim.Unix()); modified.Before(began) || modified.After(now) {
			return nil
		}
		return e.SetTimes(epoch(), epoch())
	})
}

// maxListings bounds the memory of a walk that holds a whole directory at each depth, in bytes.
const maxListings = 16 << 20

// listings adds up the largest directory at each depth of a walk.
type listings struct {
	open, largest []int // bytes, by depth
	total         int
}

func (l *listings) add(name string) error {
	const overhead = 96
	depth := strings.Count(name, "/")
	if depth == len(l.largest) {
		l.largest = append(l.largest, 0)
	}
	l.open = append(l.open, 0)[:depth+1]
	l.open[depth] += overhead + len(path.Base(name))
	l.total += max(l.open[depth]-l.largest[depth], 0)
	l.largest[depth] = max(l.largest[depth], l.open[depth])
	if l.total > maxListings {
		return fmt.Errorf("the names in %.200q and in other large directories need more than %d MiB of memory; "+
			"leave some files out, and copy them later", path.Dir(name), maxListings>>20)
	}
	return nil
}
