package ceph

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Every migration puts a clone on top of a disk. A read of old data passes through all of them, and the kernel maps no
// image with more than 16 ancestors. Flattening copies that data into an image, which then needs no parent.
//
// rbd would compete with a running container for the lock of its image. So a long chain gets a base: one more image
// below the new clone, which no host maps. Shorten flattens that base in the background.
//
// The kernel reads the ancestors of an image only when it maps it. So a pin, which is an empty clone, keeps the former
// ancestors of a base until the disks that were above it during the flattening are gone.
const (
	baseSuffix = ".base"
	pinSuffix  = ".pin"

	// The depths at which a clone gets a base. A handover comes first, because snapshots would each get their own.
	handoverDepth = 9
	longDepth     = 12
	// maxDepth is reached only if clones are faster than the flattening. Such a clone waits until it is flattened.
	maxDepth = 15

	// Keys in the metadata of an image. A clone inherits them.
	depthKey   = "vzcluster.depth"
	baseKey    = "vzcluster.base"
	readersKey = "vzcluster.readers" // of a pin: the names of the images that need it
)

// chain describes the ancestors of an image.
type chain struct {
	depth     int    // at least their number
	base      string // the name of the one that is to be flattened, if any
	baseDepth int    // the depth of that one
}

func (c client) metadata(ctx context.Context, image string) (metadata map[string]string, _ error) {
	out, err := c.run(ctx, "rbd", "image-meta", "list", "--format", "json", image)
	if err != nil || len(out) == 0 {
		return nil, err
	}
	err = json.Unmarshal(out, &metadata)
	return metadata, err
}

func (c client) names(ctx context.Context) (names []string, err error) {
	err = c.query(ctx, &names, "rbd", "ls", c.pool)
	return names, err
}

// chainOf returns the chain of an image as its metadata has it, and as it is now.
func (c client) chainOf(ctx context.Context, image string) (stored, now chain, _ error) {
	metadata, err := c.metadata(ctx, image)
	if err != nil {
		return stored, now, err
	}
	stored.depth, _ = strconv.Atoi(metadata[depthKey])                   // an image that is no clone has none
	_, _ = fmt.Sscan(metadata[baseKey], &stored.baseDepth, &stored.base) // and most have no base
	if stored.base == "" {
		return stored, stored, nil
	}
	names, err := c.names(ctx)
	if err != nil || slices.Contains(names, stored.base) {
		return stored, stored, err
	}
	return stored, chain{depth: stored.depth - stored.baseDepth}, nil // a base is removed once it is flat
}

// setChain changes the metadata that a new clone has inherited.
func (c client) setChain(ctx context.Context, image string, inherited, now chain) error {
	if now.base != inherited.base {
		err := c.rbd(ctx, "image-meta", "set", image, baseKey, fmt.Sprint(now.baseDepth, " ", now.base))
		if err != nil {
			return err
		}
	}
	return c.rbd(ctx, "image-meta", "set", image, depthKey, strconv.Itoa(now.depth))
}

// clone clones a disk and maps the clone. It inserts a base if the clone would have the depth long.
//
// A failover and a migration wait for it, and each program takes at least 0.1 s. So only the snapshot, the clone, its
// metadata and the mapping follow each other, and the other programs run beside them.
func (p *Pool) clone(ctx context.Context, from, to string, long int) error {
	var stored, now chain
	chainRead := wait.Async(func() (err error) {
		stored, now, err = p.chainOf(ctx, p.image(from))
		return err
	})
	snapshot, err := p.snapshot(ctx, from)
	if err != nil {
		return err
	}
	if err = chainRead(); err == nil {
		now, err = p.extend(ctx, snapshot, to, now, long)
	}
	var rest errgroup.Group
	_, isFenced := p.fenced.LoadAndDelete(from)
	if isFenced { // nothing writes to it, so its snapshot takes no space
		p.spent.Store(snapshot, true)
	} else {
		rest.Go(func() error { p.dropSnapshot(ctx, snapshot); return nil })
	}
	if err == nil {
		// This must not wait until after the boot. A crash would leave a depth that is too low in all later clones.
		// Nor may it overlap with the mapping; see hasLostParent.
		err = p.setChain(ctx, p.image(to), stored, now)
	}
	if err == nil {
		err = p.mappings.add(ctx, to)
	}
	return errors.Join(err, rest.Wait())
}

// extend clones a snapshot of a disk that has a chain, and returns the chain of the clone.
func (p *Pool) extend(ctx context.Context, snapshot, to string, c chain, long int) (chain, error) {
	c.depth++
	needsBase := c.depth >= long && c.depth < maxDepth-1 && c.base == ""
	if needsBase {
		c = chain{depth: c.depth + 1, base: p.prefix + to + baseSuffix, baseDepth: c.depth}
		return c, p.cloneWithBase(ctx, snapshot, to)
	}
	if err := p.cloneSnapshot(ctx, snapshot, to); err != nil || c.depth < maxDepth {
		return c, err
	}
	return chain{}, p.flatten(ctx, p.image(to))
}

func (p *Pool) cloneWithBase(ctx context.Context, snapshot, to string) error {
	p.inserting.RLock()
	defer p.inserting.RUnlock()
	for _, suffix := range []string{pinSuffix, baseSuffix} {
		if err := p.cloneSnapshot(ctx, snapshot, to+suffix); err != nil {
			return err
		}
	}
	ofBase, err := p.snapshot(ctx, to+baseSuffix)
	if err != nil {
		return err
	}
	defer p.dropSnapshot(ctx, ofBase)
	return p.cloneSnapshot(ctx, ofBase, to)
}

func (c client) flatten(ctx context.Context, image string) error {
	const atOnce = "2" // objects of 4 MiB
	_, err := c.runUntil(ctx, "rbd", "flatten", "--no-progress", "--rbd-concurrent-management-ops", atOnce, image)
	return err
}

// HandOver implements pool.Chained.
func (p *Pool) HandOver(ctx context.Context, from, to string) error {
	return p.explain(ctx, from, p.clone(ctx, from, to, handoverDepth))
}

// Shorten implements pool.Chained.
func (p *Pool) Shorten(ctx context.Context, prefixes ...string) error {
	for snapshot := range p.spent.Range {
		p.spent.Delete(snapshot)
		p.dropSnapshot(ctx, snapshot.(string))
	}
	p.inserting.Lock()
	names, err := p.names(ctx)
	p.inserting.Unlock()
	if err != nil {
		return p.unavailable(err)
	}
	for _, name := range names {
		id, isPin := strings.CutSuffix(strings.TrimPrefix(name, p.prefix), pinSuffix)
		begins := func(prefix string) bool { return strings.HasPrefix(name, p.prefix+prefix) }
		if !isPin || !slices.ContainsFunc(prefixes, begins) {
			continue
		}
		var failed error
		if slices.Contains(names, p.prefix+id+baseSuffix) {
			failed = p.finishBase(ctx, id)
		}
		if failed == nil {
			failed = p.unpin(ctx, id)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// descendants returns the names of the images above an image, apart from those in the trash.
func (c client) descendants(ctx context.Context, image string) (names []string, _ error) {
	var found []struct{ Image string }
	err := c.query(ctx, &found, "rbd", "children", "--descendants", image)
	for _, child := range found {
		names = append(names, child.Image)
	}
	return names, err
}

// finishBase flattens and removes the base of a disk (idempotent). Ceph keeps it in the trash for its clones.
func (p *Pool) finishBase(ctx context.Context, id string) error {
	base := p.image(id + baseSuffix)
	var info struct {
		Parent    *struct{}
		Snapshots int `json:"snapshot_count"`
	}
	if err := p.query(ctx, &info, "rbd", "info", base); err != nil {
		return err
	}
	if hasClones := info.Snapshots > 0; hasClones && info.Parent != nil {
		if err := p.flatten(ctx, base); err != nil {
			return err
		}
	}
	readers, err := p.descendants(ctx, base)
	if err != nil {
		return err
	}
	if len(readers) > 0 {
		err := p.rbd(ctx, "image-meta", "set", p.image(id+pinSuffix), readersKey, strings.Join(readers, " "))
		if err != nil {
			return err
		}
	}
	return p.removeImage(ctx, id+baseSuffix)
}

// unpin removes the pin of a finished base, unless a mapping may still read the former ancestors.
func (p *Pool) unpin(ctx context.Context, id string) error {
	metadata, err := p.metadata(ctx, p.image(id+pinSuffix))
	if err != nil {
		return err
	}
	names, err := p.names(ctx)
	if err != nil {
		return err
	}
	for reader := range strings.FieldsSeq(metadata[readersKey]) {
		if slices.Contains(names, reader) {
			return nil
		}
	}
	return p.removeImage(ctx, id+pinSuffix)
}
