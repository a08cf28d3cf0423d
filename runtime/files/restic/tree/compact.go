package tree

import (
	"context"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// restic reads and restores holes as zeros. A file that is mostly holes is therefore stored in a compact form: without
// the gaps of minCut bytes or more between its written extents. ext4 removes and inserts them without moving any data.

// minCut is part of the format.
const minCut = 64 << 10

// compact turns a regular file with these extents into its compact form. It changes the file's attributes.
func compact(ctx context.Context, e *fstree.Entry, extents []extent) error {
	f, err := e.Open(os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, cut := range slices.Backward(cuts(extents, e.Size)) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if cut.End == e.Size {
			err = f.Truncate(cut.Start)
		} else {
			err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_COLLAPSE_RANGE, cut.Start, cut.End-cut.Start)
		}
		if err != nil {
			return pathError("remove a hole of", e.Name, err)
		}
	}
	return nil
}

// expand reverses compact for a file that had a size.
func expand(ctx context.Context, e *fstree.Entry, extents []extent, size int64) error {
	f, err := e.Open(os.O_WRONLY)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, cut := range cuts(extents, size) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if cut.End == size {
			err = f.Truncate(size)
		} else {
			err = unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_INSERT_RANGE, cut.Start, cut.End-cut.Start)
		}
		if err != nil {
			return pathError("restore a hole of", e.Name, err)
		}
	}
	e.Size = size
	return nil
}

// cuts returns the ranges of a file that its compact form lacks.
func cuts(extents []extent, size int64) (all []extent) {
	gaps(written(extents), size, func(start, end int64) {
		if end-start >= minCut {
			all = append(all, extent{Start: start, End: end})
		}
	})
	return all
}
