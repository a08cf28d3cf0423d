package transfer

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

const (
	// syncing is how many files are put on disk at once: what is asked for at the same time shares one write of the journal.
	syncing = 8
	// fewFiles are put on disk sooner one by one than with all that other containers have written.
	fewFiles = 1000
)

// Sync returns when all that the receiver's last pass has brought is on disk.
func (m *Manifest) Sync(ctx context.Context, root string, volumes ...Volume) error {
	top, err := openRoots(root, volumes)
	if err != nil {
		return fmt.Errorf("put the last changes on disk: %w", err)
	}
	defer top.close()
	return top.syncSome(ctx, m.brought)
}

// syncSome returns when these paths are on disk.
func (r roots) syncSome(ctx context.Context, paths []string) error {
	if len(paths) > fewFiles {
		return r.sync()
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(syncing)
	for _, p := range paths {
		all.Go(func() error {
			if err := errors.Join(ctx.Err(), r.syncOne(p)); err != nil {
				return fmt.Errorf("put %q on disk: %w", p, err)
			}
			return nil
		})
	}
	return all.Wait()
}

// syncOne does it for a regular file, or for the names in a directory.
func (r roots) syncOne(p string) error {
	d, rest, _ := r.split(p)
	f, err := d.content(rest, unix.S_IFREG, unix.S_IFDIR)
	if f == nil { // removed or replaced meanwhile
		return ignoreGone(err)
	}
	return errors.Join(f.Sync(), f.Close())
}
