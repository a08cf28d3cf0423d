package cache_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// leave gives the standby's host a cached copy instead of its standby copy, as an aborted migration does.
func leave(r agenttest.Replicated) {
	ctx, host := r.T.Context(), r.Standby.Engine.Agent()
	_, err := host.Store.Commit(ctx, state.SetContainer{ID: r.ID, Values: withoutHA})
	agenttest.Must(r.T, err)
	r.WantNoCopy()
	c := r.Record()
	op := &cluster.Operation{Container: r.ID}
	op.Volumes = c.ReplicatedVolumes()
	unlock, _ := host.Lock(op)
	defer unlock()
	agenttest.Must(r.T, host.Quiesce(ctx, r.ID))
	agenttest.Must(r.T, host.Guard.Receive(ctx, c, op.Volumes))
	for _, image := range r.Images(r.Standby) {
		f, err := agenttest.OpenImage(image, agenttest.ImageSize)
		agenttest.Must(r.T, errors.Join(err, f.Close()))
	}
	r.WriteImages(r.Images(r.Standby), "cached")
	_, err = host.Guard.Cache(ctx, r.ID)
	agenttest.Must(r.T, err)
}

var withoutHA = cluster.Values{"rpo": cluster.Millis(0)}

func TestCopyOutlastsTheAgentAndGivesWay(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"space", "age"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			r := agenttest.NewPair(t)
			leave(r)
			r.Standby.Stop()
			r.Standby.Start()
			agenttest.WaitUntil(t, "the agent runs", func() bool { return r.Standby.Engine.Agent() != nil })
			cache := r.Standby.Engine.Agent().Cache
			images := []string{r.Standby.Engine.StashPath(r.ID), r.Images(r.Standby)[1]}
			agenttest.WaitUntil(t, "both disks are counted",
				func() bool { return cache.Bytes(runtime.LocalPool) == 2*agenttest.ImageSize })
			if cache.Reclaim("another") {
				t.Error("it gave way in another storage pool")
			}
			r.WantText(images, "cached")

			if end == "space" {
				agenttest.WaitUntil(t, "it gives way", func() bool { return cache.Reclaim(runtime.LocalPool) })
			} else {
				old := time.Now().AddDate(0, 0, -8)
				record := filepath.Join(r.Standby.Engine.Dir, "cached", fmt.Sprint(r.ID, ".json"))
				agenttest.Must(t, os.Chtimes(record, old, old))
			}
			for _, image := range images {
				agenttest.WaitUntil(t, image+" is deleted", func() bool { _, err := os.Stat(image); return err != nil })
			}
			r.Standby.WantOrphans()
		})
	}
}
