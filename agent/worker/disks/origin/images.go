package origin

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// headerSize gives the bytes of the image in a response. The body is one pass of package blockcopy.
const headerSize = "X-Vz-Image-Size"

// Fetch returns a directory of this host that has some images of a snapshot of the container source. If another host
// has them, they are fetched into the directory scratch, which the caller must delete.
func (sv *Service) Fetch(
	ctx context.Context, source *cluster.Container, snapshot string, names []string, scratch string,
) (string, error) {
	if source.Host == sv.Host {
		return worker.SnapshotDir(sv.Snapshots, source.ID, snapshot), nil
	}
	if err := os.MkdirAll(scratch, 0o700); err != nil {
		return "", err
	}
	refs := sv.Store.State().DiskRefs(source).Snapshots
	for _, name := range names {
		to := filepath.Join(scratch, name)
		var err error
		if ref := refs[path.Join(snapshot, name)]; ref != "" && sv.Shared.Check(ctx, ref) == nil {
			err = sv.Shared.Clone(ctx, map[string]string{to: ref})
		} else {
			err = sv.download(ctx, source, path.Join(snapshot, name), to)
		}
		if err != nil {
			return "", fmt.Errorf("failed to fetch a disk of %s: %w", source.Ref(), err)
		}
	}
	return scratch, nil
}

func (sv *Service) download(ctx context.Context, source *cluster.Container, image, to string) (err error) {
	route := api.RoutePeerSnapshotImage.With(source.ID).Query(url.Values{"image": {image}})
	res, err := sv.Peers.Do(ctx, source.Host, route, nil, nil)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	size, err := strconv.ParseInt(res.Header.Get(headerSize), 10, 64)
	if err != nil {
		return err
	}
	raw, err := sv.Images.In(runtime.LocalPool).Write(to, size, runtime.Space{})
	if err != nil {
		return err
	}
	receiver := blockcopy.NewReceiver([]int64{size}, raw)
	_, err = receiver.Receive(ctx, res.Body)
	return errors.Join(err, receiver.Close())
}

// handleImage sends one image of a snapshot. After an error in the middle, the pass lacks its end.
func (sv *Service) handleImage(w http.ResponseWriter, r *http.Request) {
	sender, err := sv.open(r)
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	defer sender.Close()
	w.Header().Set(headerSize, strconv.FormatInt(sender.Sizes()[0], 10))
	_, _ = sender.Send(r.Context(), w, true)
}

// snapshot returns a snapshot of the container of a request, if this host has it.
func (sv *Service) snapshot(r *http.Request, name string) (*cluster.Container, *cluster.Snapshot, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, nil, err
	}
	c, err := sv.Store.Read(r.Context(), id)
	if err != nil {
		return nil, nil, err
	}
	snap := c.Snapshot(name)
	if c.Host != sv.Host || snap == nil {
		return nil, nil, api.Errorf(api.CodeConflict, "try again", "%s no longer has this snapshot of %s", sv.Host,
			c.Ref())
	}
	return c, snap, nil
}

func (sv *Service) open(r *http.Request) (*blockcopy.Sender, error) {
	image := r.URL.Query().Get("image")
	c, snap, err := sv.snapshot(r, path.Dir(image))
	if err != nil {
		return nil, err
	}
	if !slices.Contains(snap.Images(), image) {
		return nil, api.Errorf(api.CodeUsage, "", "snapshot %s of %s has no image %q", snap.Name, c.Ref(), image)
	}
	disk, err := sv.Images.ReadIdle(worker.SnapshotDir(sv.Snapshots, c.ID, image))
	if err != nil {
		return nil, err
	}
	sender := blockcopy.NewSender(disk)
	var nothing bytes.Buffer // what the receiver has
	err = blockcopy.NewReceiver(nil).Checksums(r.Context(), &nothing)
	if err == nil {
		err = sender.Learn(&nothing)
	}
	if err != nil {
		return nil, errors.Join(err, sender.Close())
	}
	return sender, nil
}
