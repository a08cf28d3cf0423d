package replica_test

import (
	"os"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/cluster"
)

// A migration takes the copy and fails. The same files become the copy again, whoever cleans up.
func TestLentCopyGoesBack(t *testing.T) {
	t.Parallel()
	for _, cleanUp := range []string{"the migration", "the next agent"} {
		t.Run(cleanUp, func(t *testing.T) {
			t.Parallel()
			r := agenttest.NewPair(t)
			ctx, c, target := t.Context(), r.Record(), r.Standby.Engine.Agent()
			var files []*os.File // open, so that no new file gets their inode numbers
			for _, image := range r.Copies() {
				f, err := os.Open(image)
				agenttest.Must(t, err)
				defer f.Close()
				files = append(files, f)
			}
			wantFiles := func(images []string) {
				t.Helper()
				for i, image := range images {
					was, _ := files[i].Stat()
					if now, err := os.Stat(image); err != nil || !os.SameFile(was, now) {
						t.Errorf("%s is another file: %v", image, err)
					}
				}
			}

			op := &cluster.Operation{Container: r.ID}
			op.Volumes = c.ReplicatedVolumes()
			unlock, _ := target.Lock(op)
			agenttest.Must(t, target.Quiesce(ctx, r.ID))
			agenttest.Must(t, target.Guard.Receive(ctx, c, op.Volumes))
			takeBack, err := target.Keeper.Lend(ctx, r.ID, op.Volumes)
			agenttest.Must(t, err)
			wantFiles(r.Images(r.Standby))
			if now, err := target.Store.Read(ctx, r.ID); err != nil || now.HA.Ready {
				t.Fatalf("the standby is ready without its copy: %v", err)
			}
			if cleanUp == "the migration" {
				_, err := target.Guard.Cache(ctx, r.ID)
				agenttest.Must(t, err)
				agenttest.Must(t, takeBack())
				if cp, usable := target.Keeper.Describe(c); !usable || cp.SyncedAt.After(time.Now()) {
					t.Error("the copy needs its owner")
				}
				unlock()
			} else {
				r.Standby.Stop()
				r.Standby.Start()
			}

			r.Write("later")
			r.WantText(r.Copies(), "later")
			r.WaitFor("the standby is ready", func(c *cluster.Container) bool { return c.HA.Ready })
			wantFiles(r.Copies())
			r.Standby.WantOrphans()
		})
	}
}
