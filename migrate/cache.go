package migrate

import (
	"context"
	"errors"
)

// Cache keeps the disks and snapshots of containers that have left this host or have failed to arrive. A later
// migration to this host then sends only the differences. Package ownership implements it.
type Cache interface {
	// Cache removes a container from this host but keeps its data. It reports false if the container is still here,
	// for example because it has no layer.
	Cache(ctx context.Context, id int) (removed bool, err error)
	// Uncache gives the cached data, if there is any, back to a container that has no layer.
	Uncache(id int) error
}

// remove removes a container from a host, and keeps its data if there is a cache.
func remove(ctx context.Context, host Host, cache Cache, id int) (err error) {
	removed := false
	if cache != nil {
		removed, err = cache.Cache(ctx, id)
	}
	if removed {
		return err
	}
	return errors.Join(err, host.Destroy(ctx, id))
}
