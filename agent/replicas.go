package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/transfer"
	"github.com/vzcluster/vzcluster/runtime"
)

// The hosts of a replica and of its original each keep a snapshot of what was sent last, their base, named after the moment when it was
// taken. Only the difference to it is sent. Losing one costs nothing but that everything is sent once more.

// Headers of the answer to routeChanges.
const (
	headerBase  = "Vz-Base"  // that the pass is to be applied to; empty: it has everything
	headerTaken = "Vz-Taken" // the name of the next one
)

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
	if err := m.hasPool(r.Context(), c.Host); err != nil {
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

// hasPool refuses a host that cannot take part in a replication.
func (m *member) hasPool(ctx context.Context, host string) error {
	switch storage := runtime.StorageOf(m.gossip.MetaOf(host).Storage); {
	case m.store.State().Host(host) == nil:
		return notFound("host", host, "vzcluster host ls")
	case m.down(ctx, host):
		return errDown(host)
	case !storage.Instant:
		return api.Errorf(api.CodeRefused, "use hosts with storage.driver btrfs", "replicas are made of snapshots, and the storage of %s is %s", host, storage)
	}
	return nil
}

func (m *member) makeReplica(ctx context.Context, c *cluster.Container, req api.ReplicateRequest) (*cluster.Container, error) {
	if req.Host == "" || req.Host == c.Host {
		return nil, api.Errorf(api.CodeUsage, "say where with --host", "a new replica of %s needs another host than %s", c.Ref(), c.Host)
	}
	if err := m.hasPool(ctx, req.Host); err != nil {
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
	if err := m.hasPool(ctx, replica.Host); err != nil {
		return nil, err
	}
	set := cluster.SetContainer{ID: replica.ID, Limits: &c.Limits, Firewall: cmp.Or(c.Firewall, &cluster.Firewall{}), Features: map[string]bool{}}
	for _, f := range slices.Concat(replica.Features, c.Features) {
		set.Features[f] = slices.Contains(c.Features, f)
	}
	return applyHere[*cluster.Container](ctx, m, set)
}

// pull exchanges the layer of a replica of this host for that of its original, in one step, and returns how many bytes came for it.
func (m *member) pull(ctx context.Context, c *cluster.Container, spec runtime.Spec) (bytes int64, err error) {
	original := m.store.State().Original(c)
	if original == nil {
		return 0, errors.New("its original is gone")
	}
	if err := m.ensureTemplate(ctx, c.Digest); err != nil {
		return 0, err
	}
	e, bases := m.deps.Engine, m.basesOf(c.ID, c.ID)
	base, from := bases.newest(), ""
	res, err := m.peers.do(ctx, http.MethodGet, original.Host, fmt.Sprintf("/v1/local/replicas/%d/changes?base=%d", c.ID, base), nil)
	if err != nil {
		return 0, err
	}
	defer res.Body.Close()
	taken, err := strconv.ParseInt(res.Header.Get(headerTaken), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s does not say what it sends: %w", original.Host, err)
	}
	if res.Header.Get(headerBase) != "" {
		from = bases.path(base)
	}
	spec.Limits.Disk = runtime.Space{} // what is new comes before what is gone is deleted; a start sets it
	files, _, err := e.NextLayer(spec, from)
	if err != nil {
		return 0, err
	}
	_, stats, err := transfer.Receive(ctx, res.Body, files, nil, transfer.Limits{})
	if err == nil {
		_, err = io.Copy(io.Discard, res.Body) // a sender who doubts what he has sent breaks off
	}
	if err == nil {
		err = syncTree(files)
	}
	if err == nil {
		err = e.ExchangeLayer(c.ID)
	}
	if err != nil {
		return 0, errors.Join(fmt.Errorf("get the files of %s from %s: %w", original.Ref(), original.Host, err), e.DropNextLayer(c.ID))
	}
	if err := errors.Join(bases.take(taken), bases.keepOnly(taken)); err != nil {
		m.log.Warn("all files of a replica will be sent again", "container", c.ID, "error", err)
	}
	return stats.Bytes, nil
}

// handleChanges sends what a replica lacks of its original, which is on this host and goes on meanwhile.
func (m *member) handleChanges(w http.ResponseWriter, r *http.Request) {
	bases, taken, err := m.takeBase(r)
	if err != nil {
		respond(w, nil, err)
		return
	}
	base, _ := strconv.ParseInt(r.URL.Query().Get("base"), 10, 64) // 0: none
	if err := bases.keepOnly(base, taken); err != nil {
		respond(w, nil, err)
		return
	}
	w.Header().Set(headerTaken, strconv.FormatInt(taken, 10))
	if bases.has(base) {
		w.Header().Set(headerBase, strconv.FormatInt(base, 10))
		_, _, err = transfer.SendDifference(r.Context(), w, bases.files(taken), transfer.Base{Dir: bases.files(base), Taken: time.Unix(0, base)})
	} else {
		base = taken
		_, _, err = transfer.SendFinal(r.Context(), w, bases.files(taken), nil)
	}
	if err != nil || !bases.has(base) || !bases.has(taken) { // those of a container that has left meanwhile looked empty
		m.log.Warn("the files of a container were not sent to its replica", "container", bases.container, "error", err)
		panic(http.ErrAbortHandler)
	}
}

// takeBase makes a snapshot of the original of the replica that a request is about.
func (m *member) takeBase(r *http.Request) (b bases, taken int64, err error) {
	id, _ := strconv.Atoi(r.PathValue("id")) // 0 is not found
	replica, err := m.read(r.Context(), id)
	if err != nil {
		return b, 0, err
	}
	c, err := m.own(r.Context(), replica.Replica.Of)
	if err != nil {
		return b, 0, err
	}
	_, done, err := m.rec.borrow(r.Context(), c)
	if err != nil {
		return b, 0, err
	}
	defer done()
	if c = m.store.State().Original(replica); c == nil || c.Desired == cluster.WantDestroyed || c.Digest != replica.Digest || !m.deps.Engine.Storage().Instant {
		return b, 0, api.Errorf(api.CodeConflict, "try again", "the original of %s was changed meanwhile", replica.Ref())
	}
	if err := m.data.Check(c, ownership.Layer); err != nil {
		return b, 0, err
	}
	if _, err := m.deps.Engine.DiskUsage(c.ID); err != nil { // an empty one would be made, and take the place of all that the replica has
		return b, 0, api.Errorf(api.CodeConflict, "", "%s has no files on %s: it was never started, or they are lost", c.Ref(), m.name)
	}
	b, taken = m.basesOf(c.ID, id), time.Now().UnixNano()
	if err := b.take(taken); err != nil {
		return b, 0, err
	}
	if now := m.store.State().Container(c.ID); now == nil || now.Generation != c.Generation { // its layer may have been gone already
		return b, 0, api.Errorf(api.CodeConflict, "try again", "%s has moved meanwhile", c.Ref())
	}
	return b, taken, nil
}
