// Package replica copies the private layer of a container to its replica on another host. The receiver sends checksums
// of its layer, and the sender responds with the blocks that differ.
//
// The one rule for callers: the replica must be locked by an operation while Pull runs.
package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/blockcopy"
)

// Receiver updates the replicas on this host.
type Receiver struct {
	Store     *store.Store
	Peers     *peer.Client
	Templates *templates.Cache
	Layers    worker.Layers
}

// headerSize is the response header of api.RoutePeerReplicaChanges with the size in bytes of the original's image. The
// passes follow only if the request named the same size.
const headerSize = "Vz-Size"

// livePasses is the number of passes sent while the original runs. It is frozen for one more.
const livePasses = 2

// Pull atomically replaces the layer of the local replica c with a copy of its original's. It returns the bytes
// received.
func (rr *Receiver) Pull(ctx context.Context, c *cluster.Container, spec runtime.Spec) (received int64, err error) {
	original := rr.Store.State().Original(c)
	if original == nil {
		return 0, errors.New("the original container no longer exists")
	}
	if err := rr.Templates.Ensure(ctx, c.Digest); err != nil {
		return 0, err
	}
	if received, err = rr.receiveLayer(ctx, c.ID, original.Host); err == nil {
		err = rr.Layers.ExchangeLayer(spec)
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("failed to copy the layer of %s from %s: %w", original.Ref(), original.Host, err), rr.Layers.DropNextLayer(c.ID))
	}
	return received, nil
}

// receiveLayer makes the next layer of a replica equal to the layer of its original.
func (rr *Receiver) receiveLayer(ctx context.Context, id int, host string) (received int64, err error) {
	ask := func(size int64, checksums io.Reader) (*http.Response, int64, error) {
		res, err := rr.Peers.Do(ctx, host, api.RoutePeerReplicaChanges.With(id).Query(url.Values{"size": {fmt.Sprint(size)}}), nil, checksums)
		if err != nil {
			return nil, 0, err
		}
		size, _ = strconv.ParseInt(res.Header.Get(headerSize), 10, 64) // WriteNextLayer refuses 0
		return res, size, nil
	}
	res, size, err := ask(0, nil)
	if err != nil {
		return 0, err
	}
	res.Body.Close()
	image, err := rr.Layers.WriteNextLayer(ctx, id, size)
	if err != nil {
		return 0, err
	}
	layer := blockcopy.NewReceiver([]int64{size}, image)
	defer layer.Close()
	var checksums bytes.Buffer
	if err := layer.Checksums(ctx, &checksums); err != nil {
		return 0, err
	}
	res, now, err := ask(size, &checksums)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	if now != size {
		return 0, errors.New("the disk was resized during the copy; try again")
	}
	for range livePasses + 1 {
		n, err := layer.Receive(ctx, res.Body)
		if err != nil {
			return 0, err
		}
		received += n
	}
	return received, layer.Sync()
}
