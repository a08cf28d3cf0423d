package ceph

import (
	"context"
	"encoding/json"
	"strconv"
	"sync"
	"time"
)

// Every migration puts a clone on top of a disk. A read of old data passes through all of them, and the kernel maps no
// image with more than 16 ancestors. Flattening copies that data into the image, which then needs no parent.
const (
	depthKey = "vzcluster.depth" // in the metadata of an image: at least the number of its ancestors
	// An image of longDepth is flattened in the background. At maxDepth, the caller of Clone waits for that.
	longDepth = 8
	maxDepth  = 15
	// quietTime is how long an image is left alone. The clones of backups and of failed migrations are gone by then.
	quietTime = time.Minute
)

// chains bounds the number of ancestors of one host's images. It is safe for concurrent use.
type chains struct {
	client

	mu      sync.Mutex
	due     map[string]time.Time // by image: when to examine it; zero: its chain is short
	working string               // the image that is being examined or flattened
	cancel  context.CancelFunc
	ended   chan struct{}
}

// depth returns an upper bound for the number of ancestors of an image.
func (c *chains) depth(ctx context.Context, image string) (int, error) {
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

func (c *chains) setDepth(ctx context.Context, image string, depth int) error {
	return c.rbd(ctx, "image-meta", "set", image, depthKey, strconv.Itoa(depth))
}

// extend records the depth of a new clone, which is not in use yet.
func (c *chains) extend(ctx context.Context, image string, depth int) error {
	if depth >= maxDepth {
		return c.flatten(ctx, image)
	}
	return c.setDepth(ctx, image, depth)
}

func (c *chains) flatten(ctx context.Context, image string, options ...string) error {
	var info struct{ Parent *struct{} }
	if err := c.query(ctx, &info, "rbd", "info", image); err != nil {
		return err
	}
	if info.Parent != nil { // otherwise an earlier attempt has succeeded
		args := append([]string{"flatten", "--no-progress", image}, options...)
		if _, err := c.runUntil(ctx, "rbd", args...); err != nil {
			return err
		}
	}
	return c.setDepth(ctx, image, 0)
}

// shorten begins to work on one of the host's images, unless another one is in progress. Call it periodically.
func (c *chains) shorten(images []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.due
	c.due = map[string]time.Time{}
	for _, image := range images {
		due, seen := known[image]
		if !seen {
			due = time.Now().Add(quietTime)
		}
		c.due[image] = due
		isDue := !due.IsZero() && time.Now().After(due)
		if isDue && c.working == "" {
			var ctx context.Context
			ctx, c.cancel = context.WithCancel(context.Background())
			c.working = image
			c.ended = make(chan struct{})
			go c.work(ctx, image)
		}
	}
}

func (c *chains) work(ctx context.Context, image string) {
	depth, err := c.depth(ctx, image)
	if err == nil && depth >= longDepth {
		err = c.flatten(ctx, image, "--rbd-concurrent-management-ops", "1") // one object of 4 MiB at a time
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.due[image] = time.Time{}
	if err != nil {
		c.due[image] = time.Now().Add(quietTime)
	}
	c.working = ""
	c.cancel()
	close(c.ended)
}

// forget ends the work on an image that is about to be removed.
func (c *chains) forget(image string) {
	c.mu.Lock()
	isWorking := c.working == image
	ended := c.ended
	if isWorking {
		c.cancel()
	}
	c.mu.Unlock()
	if isWorking {
		<-ended
	}
}
