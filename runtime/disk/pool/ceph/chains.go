package ceph

import (
	"context"
	"encoding/json"
	"strconv"
)

// Every migration puts a clone on top of a disk. A read of old data passes through all of them, and the kernel maps no
// image with more than 16 ancestors. Flattening copies that data into the image, which then needs no parent.
//
// Only a new clone is flattened. The kernel's client cannot flatten for another client, so rbd would compete with a
// running container for the lock of its image. A mapped clone of that image would also keep reading former ancestors.
const (
	depthKey = "vzcluster.depth" // in the metadata of an image: at least the number of its ancestors
	// Shorten flattens an image of longDepth. The rest is for the clones that should not wait, as in a failover.
	longDepth = 12
	maxDepth  = 15
)

// depth returns an upper bound for the number of ancestors of an image.
func (c client) depth(ctx context.Context, image string) (int, error) {
	out, err := c.run(ctx, "rbd", "image-meta", "list", "--format", "json", image)
	if err != nil || len(out) == 0 {
		return 0, err
	}
	var metadata map[string]string
	if err := json.Unmarshal(out, &metadata); err != nil {
		return 0, err
	}
	depth, _ := strconv.Atoi(metadata[depthKey]) // an image that is no clone has none
	return depth, nil
}

func (c client) setDepth(ctx context.Context, image string, depth int) error {
	return c.rbd(ctx, "image-meta", "set", image, depthKey, strconv.Itoa(depth))
}

// extend records the depth of a new clone.
func (c client) extend(ctx context.Context, image string, depth int) error {
	if depth >= maxDepth {
		return c.flatten(ctx, image)
	}
	return c.setDepth(ctx, image, depth)
}

func (c client) flatten(ctx context.Context, image string) error {
	const atOnce = "4" // objects of 4 MiB
	_, err := c.runUntil(ctx, "rbd", "flatten", "--no-progress", "--rbd-concurrent-management-ops", atOnce, image)
	if err != nil {
		return err
	}
	return c.setDepth(ctx, image, 0)
}

// Shorten implements pool.Chained.
func (p *Pool) Shorten(ctx context.Context, id string) error {
	depth, err := p.depth(ctx, p.image(id))
	if err == nil && depth >= longDepth {
		err = p.flatten(ctx, p.image(id))
	}
	return p.explain(ctx, id, err)
}
