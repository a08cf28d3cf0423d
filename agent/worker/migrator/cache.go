package migrator

import (
	"context"
	"errors"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/migrate"
)

// proofTimeout limits how long the cache, and with it a migration, waits for the proof of a newer copy.
const proofTimeout = 3 * time.Second

// guardedLayers applies the rules of ownership to cached layers. Such a layer is the last copy if its container's new
// host is lost.
type guardedLayers struct {
	migrate.LayerStore
	guard *ownership.Guard
}

func (l guardedLayers) Stash(ctx context.Context, id int, volumes []string) (bytes int64, err error) {
	err = l.guard.Cache(id, func() (err error) {
		bytes, err = l.LayerStore.Stash(ctx, id, volumes)
		return err
	})
	return bytes, err
}

// DropStashed leaves a layer without a proof to the sweeper.
func (l guardedLayers) DropStashed(id int) error {
	ctx, cancel := context.WithTimeout(context.Background(), proofTimeout)
	defer cancel()
	if err := l.guard.DisposeCached(ctx, id); err != nil && !errors.Is(err, ownership.ErrAwaitsProof) {
		l.guard.Log.Warn("failed to dispose of a cached layer; trying again later", "container", id, "error", err)
	}
	return nil
}
