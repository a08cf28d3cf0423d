package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

const (
	helloTimeout = 10 * time.Second
	// replicaTimeout is how long a session waits for this host's replica to show the owner's assignment.
	replicaTimeout = 3 * time.Second
	errorTimeout   = 2 * time.Second // for the owner to read an error
	maxImage       = 1 << 50         // bytes
)

// incoming is the standby's end of a session.
type incoming struct {
	*Keeper
	stream
	id    int
	owner string // as authenticated
	hello hello
}

// serve runs one session.
func (k *Keeper) serve(w http.ResponseWriter, r *http.Request) {
	id, err := rpc.CTID(r)
	if err == nil && r.Header.Get("Upgrade") != upgradeProtocol {
		err = api.Errorf(api.CodeUsage, "upgrade the older host", "host %s replicates only with the protocol %s",
			k.Host, upgradeProtocol)
	}
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	// Nothing is buffered, because the owner waits for the response.
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		rpc.Respond(w, nil, err)
		return
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(helloTimeout))
	fmt.Fprintf(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n\r\n", upgradeProtocol)
	in := &incoming{Keeper: k, stream: newStream(conn, conn), id: id, owner: rpc.Peer(r)}
	if err := in.run(r.Context(), conn); err != nil {
		_ = conn.SetDeadline(time.Now().Add(errorTimeout))
		if in.send(reply{Error: err.Error(), Ended: errors.Is(err, errEnded)}) == nil {
			_, _ = io.Copy(io.Discard, conn) // closing with unread data would reset the connection and lose the reply
		}
	}
}

func (in *incoming) run(ctx context.Context, conn net.Conn) error {
	if err := in.receive(&in.hello); err != nil {
		return err
	}
	if err := conn.SetDeadline(time.Time{}); err != nil {
		return err
	}
	if err := cluster.CheckPeer(in.Host, in.owner, in.hello.Level); err != nil {
		return err
	}
	if err := compression.CheckPeer(in.Host, in.owner, in.hello.Format); err != nil {
		return err
	}
	in.stream = newStream(compression.NewReader(conn), conn) // nothing is buffered: the owner waits for the reply
	waiting, cancel := context.WithTimeout(ctx, replicaTimeout)
	defer cancel()
	_ = in.Store.WaitFor(waiting, func(s *state.State) bool { _, err := in.container(s); return err == nil })
	c, err := in.container(in.Store.State())
	if err != nil {
		return err
	}
	if err = in.Templates.Ensure(ctx, c.Digest); err == nil {
		ctx, release := in.acquire(ctx, in.id)
		defer release()
		defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })()
		if err = in.greet(ctx); err != nil && ctx.Err() != nil {
			return errEnded
		}
	}
	if runtime.IsDiskFull(err) {
		err = fmt.Errorf("the disk of %s has no space for the standby copy; free some space there (%w)", in.Host, err)
	}
	if disconnected := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF); err != nil && !disconnected {
		in.errors.Store(in.id, err.Error())
	}
	return err
}

// container returns the container if a state agrees with the hello.
func (in *incoming) container(s *state.State) (*cluster.Container, error) {
	c := s.Container(in.id)
	sameHosts := c != nil && c.Host == in.owner && c.HA.Standby == in.Host
	if !sameHosts || assignmentOf(c) != in.hello.assignment {
		return nil,
			fmt.Errorf("%s does not know %s as the owner and itself as the standby of container %d in generation %d",
				in.Host, in.owner, in.id, in.hello.Generation)
	}
	return c, nil
}

// greet answers the hello, and goes on with the session unless the copy is current. The copy is locked.
func (in *incoming) greet(ctx context.Context) error {
	s := in.Store.State()
	cp := in.copyOf(in.id)
	c, err := in.container(s)
	if err != nil {
		return err
	}
	old, st, err := in.read(in.id)
	now := in.labelOf(s, c, old.stamps())
	switch {
	case err != nil:
	case old.Created != 0 && !old.Layer.Same(now.Layer.Stamp):
		err = fmt.Errorf("%s still has the standby copy of another container with the CTID %d", in.Host, in.id)
	case old.Generation > now.Generation || old.Serial > now.Serial:
		err = fmt.Errorf("%s has a copy of %s from a later generation or assignment", in.Host, c.Ref())
	case !old.sameCopy(now.assignment): // the cluster does not count the old copy as ready any more
		st = standby.Status{}
	}
	if err != nil {
		return err
	}
	if s.OnSharedStorage(c) {
		return in.greetShared(ctx, old, in.labelOf(s, c, nil))
	}
	isAsSynced := st.Complete && !st.Altered && !st.Unproven
	if isAsSynced && st.Final != "" && st.Final == in.hello.Fingerprint {
		in.errors.Delete(in.id)
		if err := cp.SetLabel(now); err != nil {
			return err
		}
		if err := cp.Confirm(time.Now()); err != nil {
			return err
		}
		return in.send(reply{Format: compression.Version, Usable: true, Current: true})
	}
	var offered offer
	described := reply{Format: compression.Version, Usable: st.Complete, Lag: max(0, time.Since(st.SyncedAt))}
	if err := in.send(described); err != nil {
		return err
	}
	if err := in.receive(&offered); err != nil {
		return err
	}
	disks, err := disksOf(c, offered.Sizes)
	if err != nil {
		return err
	}
	if now, err = in.makeWay(ctx, c, old, offered.Disks); err != nil {
		return err
	}
	cp.Pools = poolsOf(c)
	if err := in.takeCached(ctx, c, offered.Disks); err != nil {
		return err
	}
	w, err := cp.Open(ctx, disks, func(volume string) *os.File { return in.openSeed(ctx, c, volume) })
	if err != nil {
		return err
	}
	defer w.Close()
	if st.Altered {
		in.Record(c.NewEvent(cluster.TypeStorageMismatch, "has a standby copy on "+in.Host+" that was changed",
			"all of its data is compared now"))
	}
	return in.receiveSyncs(ctx, c, now.stamps(), w)
}

// makeWay labels the copy for the owner's disks. What the syncs would overwrite or delete becomes an orphan first,
// unless a copy that is at least as new is proven to exist.
func (in *incoming) makeWay(
	ctx context.Context, c *cluster.Container, old label, offered []cluster.Stamp,
) (label, error) {
	var keep []cluster.Stamp
	for _, disk := range old.stamps() {
		covered := slices.ContainsFunc(offered, func(st cluster.Stamp) bool { return st.Covers(disk) })
		if !slices.ContainsFunc(offered, disk.Same) { // a volume that the container no longer mounts
			rulings, err := in.Guard.Rule(ctx, disk)
			if err != nil {
				return old, err
			}
			covered = rulings[0].Disposition == cluster.DeleteData
		}
		if !covered {
			keep = append(keep, disk)
		}
	}
	cp := in.copyOf(in.id)
	now := in.labelOf(in.Store.State(), c, old.stamps())
	err := in.orphan(in.id, old, keep, "it has writes that the disks on "+in.owner+" lack")
	startsOver := len(keep) > 0 || !old.sameCopy(now.assignment)
	if err == nil && startsOver {
		now = in.labelOf(in.Store.State(), c, nil)
		err = cp.Invalidate()
	}
	if err != nil {
		return old, err
	}
	return now, cp.SetLabel(now)
}

// poolsOf returns the storage pools of a container's disks, by volume.
func poolsOf(c *cluster.Container) map[string]string {
	pools := map[string]string{"": cmp.Or(c.Storage, runtime.LocalPool)}
	for _, m := range c.Mounts {
		pools[m.Source] = cmp.Or(m.Storage, runtime.LocalPool)
	}
	return pools
}

// disksOf checks the sizes of the images. Everything else about them comes from the replicated state.
func disksOf(c *cluster.Container, sizes []int64) ([]standby.DiskInfo, error) {
	disks := []standby.DiskInfo{{Limit: runtime.Space{Bytes: c.Limits.Disk, Files: c.Limits.Files}}}
	for _, source := range c.ReplicatedVolumes() {
		d := standby.DiskInfo{Volume: source}
		for _, m := range c.Mounts {
			if m.Source == source {
				d.Limit.Bytes = m.Size
			}
		}
		disks = append(disks, d)
	}
	if len(sizes) != len(disks) {
		return nil, fmt.Errorf("%s has %d disks, not %d", c.Ref(), len(disks), len(sizes))
	}
	for i, size := range sizes {
		disks[i].Size = size
		if size <= 0 || size > maxImage || size%(1<<20) != 0 {
			return nil, fmt.Errorf("%d bytes is not a valid size for a disk of %s", size, c.Ref())
		}
	}
	return disks, nil
}

func (in *incoming) receiveSyncs(
	ctx context.Context, labeled *cluster.Container, versions []cluster.Stamp, w *standby.Writer,
) error {
	ctx = paced(ctx, in.Turns, in.Store, in.id)
	replied := time.Now()
	if err := in.send(reply{}); err != nil {
		return err
	}
	if err := w.Consider(ctx, in.in); err != nil {
		return err
	}
	if err := w.Checksums(ctx, in); err != nil {
		return err
	}
	for reported := false; ; {
		var end commit
		if err := w.Receive(ctx, in.in); err != nil {
			return err
		}
		if err := in.receive(&end); err != nil {
			return err
		}
		s := in.Store.State()
		c, err := in.container(s)
		// The label goes first. After a crash, a version that is too high only protects the copy more.
		labelOutdated := c != labeled || !slices.Equal(versions, end.Disks)
		if err == nil && labelOutdated {
			labeled = c
			versions = end.Disks
			err = in.copyOf(in.id).SetLabel(in.labelOf(s, c, end.Disks))
		}
		if err == nil {
			err = w.Commit(replied.Add(min(end.After, time.Since(replied))), end.Final)
		}
		if err != nil {
			return err
		}
		if c.HA.CopyLost && !reported { // Watch would do it seconds later
			reported = true
			go in.reportCopy(context.WithoutCancel(ctx), c, true)
		}
		in.errors.Delete(in.id)
		replied = time.Now()
		sendErr := in.send(reply{})
		applyErr := w.Apply() // the sync is committed, even if the owner has not learned that
		if err := errors.Join(sendErr, applyErr); err != nil || end.Final != "" {
			return err
		}
	}
}
