package origin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// FetchMemory copies the checkpoint of a snapshot of the container source to a new directory of this host. The copy may
// share its files of pages with the snapshot, so the caller must not write to those.
func (sv *Service) FetchMemory(ctx context.Context, source *cluster.Container, snapshot, to string) (err error) {
	if err := os.Mkdir(to, 0o755); err != nil { // CRIU reads it as the clone's root user
		return err
	}
	if source.Host == sv.Host {
		err = sv.withMemory(ctx, source.ID, snapshot, func(from string) error { return shareFiles(ctx, from, to) })
	} else {
		err = sv.downloadMemory(ctx, source, snapshot, to)
	}
	if err != nil {
		return fmt.Errorf("failed to fetch the memory of %s: %w", source.Ref(), err)
	}
	return nil
}

// withMemory calls use with the checkpoint of a snapshot.
func (sv *Service) withMemory(ctx context.Context, id int, snapshot string, use func(dir string) error) error {
	saved := worker.SnapshotDir(sv.Snapshots, id, snapshot)
	if _, err := os.Lstat(entry.SnapshotMemory(saved)); err == nil {
		done, err := sv.awaitDisk(ctx, id)
		if err != nil {
			return err
		}
		defer done()
	}
	dir, done, err := pooledmemory.OpenSnapshot(sv.Images, saved)
	if err != nil {
		return err
	}
	defer done()
	return use(dir)
}

// awaitDisk lets the readers of a container's memory disks take turns, because each one mounts the disk.
func (sv *Service) awaitDisk(ctx context.Context, id int) (done func(), _ error) {
	defer stall.Exempt(ctx)()
	return sv.diskReaders.LockContext(ctx, id)
}

// shareFiles links the files of pages of a checkpoint if it can, and copies the others.
func shareFiles(ctx context.Context, from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		old := filepath.Join(from, e.Name())
		own := filepath.Join(to, e.Name())
		linked := strings.HasPrefix(e.Name(), "pages-") && os.Link(old, own) == nil
		if linked || !e.Type().IsRegular() {
			continue
		}
		if err := errors.Join(copyFile(old, own), ctx.Err()); err != nil {
			return err
		}
		stall.Advance(ctx)
	}
	return nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	info, err := in.Stat()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Chmod(info.Mode().Perm()), out.Close())
}

func (sv *Service) downloadMemory(ctx context.Context, source *cluster.Container, snapshot, to string) error {
	route := api.RoutePeerSnapshotMemory.With(source.ID).Query(url.Values{"snapshot": {snapshot}})
	answered := stall.Exempt(ctx) // other clones may come first
	res, err := sv.Peers.Do(ctx, source.Host, route, nil, nil)
	answered()
	if err != nil {
		return err
	}
	defer res.Body.Close()
	return blockcopy.NewReceiver(nil).ReceiveTree(ctx, res.Body, to)
}

// handleMemory sends the checkpoint of a snapshot. After an error in the middle, the tree lacks its end.
func (sv *Service) handleMemory(w http.ResponseWriter, r *http.Request) {
	c, snap, err := sv.snapshot(r, r.URL.Query().Get("snapshot"))
	sending := false
	if err == nil {
		err = sv.withMemory(r.Context(), c.ID, snap.Name, func(dir string) error {
			sending = true
			return blockcopy.NewSender().SendTree(r.Context(), w, dir)
		})
	}
	if !sending {
		rpc.Respond(w, nil, err)
	}
}
