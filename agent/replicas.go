package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/blockcopy"
)

// The host of a replica sends checksums of its layer, and the host of the original answers with the blocks that differ.

// headerSize, in the answer to api.RoutePeerReplicaChanges, is the size in bytes of the original's image. The passes follow only if the
// request has named the same size.
const headerSize = "Vz-Size"

// livePasses are sent while the original runs. One more follows, for which it is frozen.
const livePasses = 2

// handleReplicate has a replica brought up to date, which is made if there is none.
func (m *member) handleReplicate(_ http.ResponseWriter, r *http.Request) (any, error) {
	var req api.ReplicateRequest
	if err := readJSON(r, &req); err != nil {
		return nil, err
	}
	c, err := m.find(r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	if err := m.checkReplicaHost(r.Context(), c.Host); err != nil {
		return nil, err
	}
	replica, err := m.find(req.Name)
	if err != nil {
		replica, err = m.makeReplica(r.Context(), c, req)
	} else {
		replica, err = m.setReplica(r.Context(), c, replica, req.Host)
	}
	if err != nil {
		return nil, err
	}
	return m.doTask(r.Context(), replica, cluster.OpReplicate, cluster.Task{}, cluster.BeginTask{}, req.Wait)
}

// checkReplicaHost refuses a host that cannot take part in a replication.
func (m *member) checkReplicaHost(ctx context.Context, host string) error {
	switch {
	case m.store.State().Host(host) == nil:
		return notFound("host", host, "vzcluster host ls")
	case m.down(ctx, host):
		return errDown(host)
	}
	return nil
}

func (m *member) makeReplica(ctx context.Context, c *cluster.Container, req api.ReplicateRequest) (*cluster.Container, error) {
	if req.Host == "" || req.Host == c.Host {
		return nil, api.Errorf(api.CodeUsage, "say where with --host", "a new replica of %s needs another host than %s", c.Ref(), c.Host)
	}
	if err := m.checkReplicaHost(ctx, req.Host); err != nil {
		return nil, err
	}
	return applyHere[*cluster.Container](ctx, m, cluster.CreateContainer{Container: cluster.Container{
		Name: req.Name, Host: req.Host, Rules: cluster.Rules{Pinned: req.Host}, Disabled: true, Replica: cluster.Replica{Of: c.ID, Born: c.Created},
		Template: c.Template, Digest: c.Digest, Hostname: c.Hostname, Limits: c.Limits, Features: c.Features, Firewall: c.Firewall,
		Network: c.Network, NameServers: c.NameServers, SearchDomains: c.SearchDomains,
		Created: time.Now().UTC(), Placement: "a replica of " + c.Ref(),
	}})
}

// setReplica gives it the limits, features and firewall that its original has now.
func (m *member) setReplica(ctx context.Context, c, replica *cluster.Container, host string) (*cluster.Container, error) {
	if o := m.store.State().Original(replica); o == nil || o.ID != c.ID {
		return nil, api.Errorf(api.CodeConflict, "choose another name", "%s is no replica of %s, and would lose its files", replica.Ref(), c.Ref())
	}
	if host != "" && host != replica.Host {
		return nil, api.Errorf(api.CodeConflict, "choose another name for one on "+host, "%s is on %s", replica.Ref(), replica.Host)
	}
	if err := m.checkReplicaHost(ctx, replica.Host); err != nil {
		return nil, err
	}
	set := cluster.SetContainer{ID: replica.ID, Limits: &c.Limits, Firewall: cmp.Or(c.Firewall, &cluster.Firewall{}), Features: map[string]bool{}}
	for _, f := range slices.Concat(replica.Features, c.Features) {
		set.Features[f] = slices.Contains(c.Features, f)
	}
	return applyHere[*cluster.Container](ctx, m, set)
}

// pull exchanges the layer of a replica of this host for that of its original, in one step, and returns how many bytes came for it.
func (m *member) pull(ctx context.Context, c *cluster.Container, spec runtime.Spec) (received int64, err error) {
	original := m.store.State().Original(c)
	if original == nil {
		return 0, errors.New("its original is gone")
	}
	if err := m.ensureTemplate(ctx, c.Digest); err != nil {
		return 0, err
	}
	e := m.deps.Engine
	if received, err = m.receiveLayer(ctx, c.ID, original.Host); err == nil {
		err = e.ExchangeLayer(spec)
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("get the files of %s from %s: %w", original.Ref(), original.Host, err), e.DropNextLayer(c.ID))
	}
	return received, nil
}

// receiveLayer makes the next layer of a replica equal to the layer of its original.
func (m *member) receiveLayer(ctx context.Context, id int, host string) (received int64, err error) {
	ask := func(size int64, checksums io.Reader) (*http.Response, int64, error) {
		res, err := m.peers.do(ctx, host, api.RoutePeerReplicaChanges.With(id).Query(url.Values{"size": {fmt.Sprint(size)}}), checksums)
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
	image, err := m.deps.Engine.WriteNextLayer(ctx, id, size)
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
		return 0, errors.New("its disk was resized meanwhile; try again")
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

// handleChanges sends what a replica lacks of its original, which is on this host.
func (m *member) handleChanges(w http.ResponseWriter, r *http.Request) {
	ctx, c, done, err := m.borrowOriginal(r)
	if err != nil {
		respond(w, nil, err)
		return
	}
	defer done()
	spec, err := m.spec(c)
	var disks []runtime.Disk
	if err == nil {
		disks, err = m.deps.Engine.ReadDisks(spec, nil, false)
	}
	if err != nil {
		respond(w, nil, err)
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
		err = m.sendLayer(ctx, w, c, layer)
	}
	if err != nil {
		m.log.Warn("failed to send a layer to its replica", "container", c.ID, "error", err)
		panic(http.ErrAbortHandler)
	}
}

// sendLayer writes the passes of a layer. The last one goes to a file first, so that the container is not frozen for as
// long as the network takes.
func (m *member) sendLayer(ctx context.Context, w io.Writer, c *cluster.Container, layer *blockcopy.Sender) error {
	for range livePasses {
		if _, err := layer.Send(ctx, w, false); err != nil {
			return err
		}
	}
	last, err := os.OpenFile(m.cfg.DataDir, os.O_RDWR|unix.O_TMPFILE, 0o600)
	if err != nil {
		return err
	}
	defer last.Close()
	err = m.deps.Engine.WhileFrozen(ctx, c.ID, func() error { _, err := layer.Send(ctx, last, true); return err })
	if err != nil {
		return err
	}
	if now := m.store.State().Container(c.ID); now == nil || now.Generation != c.Generation {
		return fmt.Errorf("%s has moved meanwhile", c.Ref())
	}
	_, err = io.Copy(w, io.NewSectionReader(last, 0, math.MaxInt64))
	return err
}

// borrowOriginal borrows the root of the original of the replica that a request names.
func (m *member) borrowOriginal(r *http.Request) (ctx context.Context, c *cluster.Container, done func(), err error) {
	id, _ := strconv.Atoi(r.PathValue("id")) // 0 is not found
	replica, err := m.read(r.Context(), id)
	if err != nil {
		return nil, nil, nil, err
	}
	if c, err = m.own(r.Context(), replica.Replica.Of); err != nil {
		return nil, nil, nil, err
	}
	if ctx, done, err = m.rec.borrow(r.Context(), c); err != nil {
		return nil, nil, nil, err
	}
	if c = m.store.State().Original(replica); c == nil || c.Desired == cluster.WantDestroyed || c.Digest != replica.Digest {
		err = api.Errorf(api.CodeConflict, "try again", "the original of %s was changed meanwhile", replica.Ref())
	} else if err = m.data.Check(c, ownership.Layer); err == nil {
		if _, missing := m.deps.Engine.DiskUsage(c.ID); missing != nil { // an empty layer would replace the replica's
			err = api.Errorf(api.CodeConflict, "start it once", "%s has no files on %s", c.Ref(), m.name)
		}
	}
	if err != nil {
		done()
	}
	return ctx, c, done, err
}
