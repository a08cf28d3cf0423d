// Package ceph is a shared storage pool whose disks are RBD images. It runs the host's own rbd and ceph commands, with
// their configuration and keys, and maps the images with the kernel's client. It touches only the images whose names
// have the prefix of its cluster and storage pool.
//
// The one rule for callers: only the host that has created a disk may open or attach it.
package ceph

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// features are those that the kernel's client has since Linux 5.3. Only with exclusive-lock does a client learn of
// every snapshot before it writes, also after it has lost its connection.
const features = "layering,exclusive-lock,object-map,fast-diff,deep-flatten"

// markerID names an empty image that shows which Ceph cluster has the storage pool. It is no valid ID of a disk.
const markerID = "pool-marker"

// Pool implements pool.Managed, pool.Fencer and pool.Chained.
type Pool struct {
	client
	definition pool.Definition
	prefix     string // comes before the ID in the name of an image
	mappings   mappings
	inserting  sync.RWMutex // held for reading while a base has no clone yet
	gauge      gauge
	fenced     sync.Map // the IDs that Fence has cut off, until they are cloned or removed
	spent      sync.Map // the snapshots that Shorten is to remove
}

// New implements pool.Kind.
func New(d pool.Definition) pool.Managed {
	user, name, named := strings.Cut(d.Source, "@")
	if !named {
		user = "admin"
		name = d.Source
	}
	sum := sha256.Sum256([]byte(d.Cluster + "/" + d.ID))
	p := &Pool{client: client{user: user, pool: name}, definition: d, prefix: fmt.Sprintf("vz-%x-", sum[:6])}
	p.mappings = mappings{client: p.client, prefix: p.prefix}
	return p
}

// image returns the argument of rbd that names a disk.
func (p *Pool) image(id string) string { return p.pool + "/" + p.prefix + id }

// Path implements pool.Pool.
func (p *Pool) Path(id string) string { return p.mappings.link(id) }

func (p *Pool) unavailable(reason error) error {
	return pool.Unavailable(p.definition.Name, reason.Error())
}

// ids returns the IDs of the disks of all hosts. It fails with pool.ErrUnavailable.
func (p *Pool) ids(ctx context.Context) (ids []string, _ error) {
	names, err := p.names(ctx)
	if err != nil {
		return nil, p.unavailable(err)
	}
	if !slices.Contains(names, p.prefix+markerID) {
		return nil, p.unavailable(fmt.Errorf("the image %s is missing; check that %s is configured for the same Ceph "+
			"cluster as before", p.image(markerID), p.definition.Host))
	}
	for _, name := range names {
		if id, ours := strings.CutPrefix(name, p.prefix); ours && pool.ValidID(id) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// explain gives the error of a command on a disk the form that pool.Pool promises.
func (p *Pool) explain(ctx context.Context, id string, err error) error {
	switch {
	case err == nil:
		return nil
	case failedWith(err, unix.EEXIST):
		return fmt.Errorf("%w: %w", fs.ErrExist, err)
	case failedWith(err, unix.ENOSPC), failedWith(err, unix.EDQUOT):
		return fmt.Errorf("%w: %w", unix.ENOSPC, err)
	case !errors.As(err, new(commandError)):
		return p.unavailable(err)
	}
	ids, unavailable := p.ids(ctx)
	if unavailable == nil && id != markerID && !slices.Contains(ids, id) {
		return &fs.PathError{Op: "find", Path: p.image(id), Err: fs.ErrNotExist}
	}
	return cmp.Or(unavailable, err)
}

// SetUp implements pool.Managed.
func (p *Pool) SetUp(ctx context.Context) error {
	err := p.rbd(ctx, "create", "--size", "0", "--image-feature", "layering", p.image(markerID))
	if err != nil && !failedWith(err, unix.EEXIST) {
		return fmt.Errorf("the pool %s of Ceph: %w: %w", p.pool, pool.ErrAbsent, err)
	}
	return nil
}

// TearDown implements pool.Managed.
func (p *Pool) TearDown(ctx context.Context) error {
	ids, err := p.ids(ctx)
	if err != nil {
		return err
	}
	if len(ids) > 0 {
		return fmt.Errorf("the storage pool %s still has disks, such as %s; see 'vzcluster orphan ls'",
			p.definition.Name, p.image(ids[0]))
	}
	if err := p.Shorten(ctx, ""); err != nil { // the pins of all hosts
		return err
	}
	return p.rbd(ctx, "rm", "--no-progress", p.image(markerID))
}

func sizeArg(size int64) string { return fmt.Sprint(size>>20, "M") }

// Create implements pool.Pool. An image never reserves its space.
func (p *Pool) Create(ctx context.Context, id string, size int64, _ bool) error {
	if _, err := p.ids(ctx); err != nil {
		return err
	}
	if err := p.rbd(ctx, "create", "--size", sizeArg(size), "--image-feature", features, p.image(id)); err != nil {
		return p.explain(ctx, markerID, err)
	}
	return p.explain(ctx, id, p.mappings.add(ctx, id)) // programs use its path
}

// Clone implements pool.Pool.
func (p *Pool) Clone(ctx context.Context, from, to string) error {
	return p.explain(ctx, from, p.clone(ctx, from, to, longDepth))
}

// snapshot takes a snapshot of a disk. The caller removes it with dropSnapshot.
func (p *Pool) snapshot(ctx context.Context, id string) (name string, _ error) {
	name = p.image(id) + "@" + rand.Text()
	// The command takes the lock of the image. If it were killed, the container would wait until its watch times out.
	// It breaks the lock of a dead client, and must not shorten the entry that Fence has made for that one.
	return name, p.rbd(context.WithoutCancel(ctx), "snap", "create", "--no-progress",
		"--rbd-blocklist-expire-seconds", blockSeconds, name)
}

// dropSnapshot removes a snapshot, which Ceph keeps for as long as its clones need it. If that fails or is never
// called, the snapshot goes with its disk.
func (p *Pool) dropSnapshot(ctx context.Context, name string) {
	_ = p.rbd(context.WithoutCancel(ctx), "snap", "rm", "--no-progress", "--rbd-blocklist-expire-seconds", blockSeconds,
		name)
}

// cloneSnapshot creates the image with an ID from a snapshot.
func (p *Pool) cloneSnapshot(ctx context.Context, snapshot, id string) error {
	return p.rbd(ctx, "clone", "--rbd-default-clone-format", "2", "--image-feature", features, snapshot, p.image(id))
}

// Exists implements pool.Fencer.
func (p *Pool) Exists(ctx context.Context, id string) error {
	return p.explain(ctx, id, p.rbd(ctx, "info", p.image(id)))
}

// blockSeconds is five years, instead of Ceph's one hour. A client that returns after the end of its entry sends its
// queued writes without knowing of the snapshot, which would change the data below the new owner's clone.
const blockSeconds = "157680000"

// Fence implements pool.Fencer. It puts the clients of an image on Ceph's blocklist. Each mapping is a client of its
// own, so the other disks of that host are not affected.
func (p *Pool) Fence(ctx context.Context, id string) error {
	var locks []struct{ ID, Locker, Address string }
	var status struct{ Watchers []struct{ Address string } }
	var queries errgroup.Group
	queries.Go(func() error { return p.query(ctx, &locks, "rbd", "lock", "ls", p.image(id)) })
	queries.Go(func() error { return p.query(ctx, &status, "rbd", "status", p.image(id)) })
	if err := queries.Wait(); err != nil {
		return p.explain(ctx, id, err)
	}
	refused := func(err error) error {
		return fmt.Errorf("failed to cut the former host off from %s; give client.%s the capability "+
			"\"mon 'profile rbd'\": %w", p.image(id), p.user, err)
	}
	clients := map[string]bool{}        // the addresses that are not on the blocklist yet
	for _, w := range status.Watchers { // it could take the lock, and a dead one would delay the snapshot
		clients[w.Address] = true
	}
	for _, l := range locks {
		err := p.rbd(ctx, "lock", "rm", "--rbd-blocklist-on-break-lock", "true",
			"--rbd-blocklist-expire-seconds", blockSeconds, p.image(id), l.ID, l.Locker)
		switch {
		case err == nil:
			delete(clients, l.Address)
		case failedWith(err, unix.ENOENT): // it has given up the lock meanwhile
			clients[l.Address] = true
		default:
			return refused(err)
		}
	}
	for address := range clients {
		if _, err := p.run(ctx, "ceph", "osd", "blocklist", "add", address, blockSeconds); err != nil {
			return refused(err)
		}
	}
	p.fenced.Store(id, true)
	return nil
}

// Remove implements pool.Pool. An image that has clones goes to Ceph's trash, and Ceph deletes it with the last one.
func (p *Pool) Remove(ctx context.Context, id string) error {
	p.fenced.Delete(id)
	ids, err := p.ids(ctx)
	if err != nil {
		return err
	}
	if err := p.mappings.remove(ctx, id); err != nil || !slices.Contains(ids, id) {
		return err
	}
	return p.removeImage(ctx, id)
}

func (p *Pool) removeImage(ctx context.Context, id string) error {
	if err := p.rbd(ctx, "snap", "purge", "--no-progress", p.image(id)); err != nil {
		return err
	}
	_, err := p.runUntil(ctx, "rbd", "rm", "--no-progress", "--rbd-move-parent-to-trash-on-remove", "true",
		"--rbd-move-to-trash-on-remove", "false", p.image(id))
	return err
}

// List implements pool.Pool. It reports every disk with 0 bytes, because clones share their data.
func (p *Pool) List(ctx context.Context) (pool.Listing, error) {
	ids, err := p.ids(ctx)
	if err != nil {
		return pool.Listing{}, err
	}
	s, err := p.gauge.read(ctx, p.measure)
	if err != nil {
		return pool.Listing{}, p.unavailable(err)
	}
	l := pool.Listing{Disks: map[string]int64{}, Size: s.Stored + s.Available, Available: s.Available, Clones: true}
	for _, id := range ids {
		if strings.HasPrefix(id, p.definition.Prefix()) {
			l.Disks[id] = 0
		}
	}
	return l, nil
}
