package replica

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/blockcopy"
)

// Sender serves api.RoutePeerReplicaChanges for the originals on this host.
type Sender struct {
	Host         string
	Store        *store.Store
	Guard        *ownership.Guard
	Spec         worker.SpecFunc
	Layers       worker.Layers
	Checkpointer worker.Checkpointer
	DiskStats    worker.DiskStats
	Log          *slog.Logger
	// LockRoot locks the root of a container until done is called or the returned context is canceled.
	LockRoot func(context.Context, *cluster.Container) (_ context.Context, done func(), _ error)
	TempDir  string
}

// ServeHTTP sends the blocks in which the layer of a local original differs from that of its replica.
func (rs *Sender) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, c, done, err := rs.lockOriginal(r)
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	defer done()
	spec, err := rs.Spec(c)
	var disks []runtime.Disk
	if err == nil {
		disks, err = rs.Layers.ReadDisks(spec, nil, false)
	}
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	layer := blockcopy.NewSender(disks...)
	defer layer.Close()
	size := strconv.FormatInt(layer.Sizes()[0], 10)
	if w.Header().Set(headerSize, size); r.URL.Query().Get("size") != size {
		return
	}
	// The reconciler waits for this handler when it needs the container, so a stalled replica must not block it.
	defer context.AfterFunc(ctx, func() {
		control := http.NewResponseController(w)
		_, _ = control.SetReadDeadline(time.Now()), control.SetWriteDeadline(time.Now())
	})()
	if err = layer.Learn(r.Body); err == nil {
		err = rs.sendLayer(ctx, w, c, layer)
	}
	if err != nil {
		rs.Log.Warn("failed to send a layer to its replica", "container", c.ID, "error", err)
		panic(http.ErrAbortHandler)
	}
}

// sendLayer writes the passes of a layer. The last one goes to a file first, so that the container is not frozen for as
// long as the network takes.
func (rs *Sender) sendLayer(ctx context.Context, w io.Writer, c *cluster.Container, layer *blockcopy.Sender) error {
	for range livePasses {
		if _, err := layer.Send(ctx, w, false); err != nil {
			return err
		}
	}
	last, err := os.OpenFile(rs.TempDir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil {
		return err
	}
	defer last.Close()
	err = rs.Checkpointer.WhileFrozen(ctx, c.ID, func() error { _, err := layer.Send(ctx, last, true); return err })
	if err != nil {
		return err
	}
	if now := rs.Store.State().Container(c.ID); now == nil || now.Generation != c.Generation {
		return fmt.Errorf("%s was migrated during the copy", c.Ref())
	}
	_, err = io.Copy(w, io.NewSectionReader(last, 0, math.MaxInt64))
	return err
}

// lockOriginal locks the root of the original of the replica that r names.
func (rs *Sender) lockOriginal(r *http.Request) (ctx context.Context, c *cluster.Container, done func(), err error) {
	id, _ := strconv.Atoi(r.PathValue("id")) // 0 is not found
	replica, err := rs.Store.Read(r.Context(), id)
	if err != nil {
		return nil, nil, nil, err
	}
	if c, err = rs.Store.Owned(r.Context(), replica.Replica.Of); err != nil {
		return nil, nil, nil, err
	}
	if ctx, done, err = rs.LockRoot(r.Context(), c); err != nil {
		return nil, nil, nil, err
	}
	if c = rs.Store.State().Original(replica); c == nil || c.Desired == cluster.WantDestroyed || c.Digest != replica.Digest {
		err = api.Errorf(api.CodeConflict, "try again", "the original of %s changed during the update", replica.Ref())
	} else if err = rs.Guard.Check(c, ownership.Layer); err == nil {
		if _, missing := rs.DiskStats.DiskUsage(c.ID); missing != nil { // an empty layer would replace the replica's
			err = api.Errorf(api.CodeConflict, "start it once to create them", "%s has no files on %s", c.Ref(), rs.Host)
		}
	}
	if err != nil {
		done()
	}
	return ctx, c, done, err
}
