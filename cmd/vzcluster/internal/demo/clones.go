package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// cloneCount is the number of clones beside their original.
const cloneCount = 4

type cloneResult struct {
	Clones  int     `json:"clones"`
	Seconds float64 `json:"all_running_s"`
}

// describeRedis prints the hostname, the ID that a start of redis chooses, and a key that is only in its memory.
const describeRedis = `hostname; redis-cli info server | sed -n 's/^run_id:\(.\{8\}\).*/\1/p'; redis-cli get motto`

func (d *demo) cloneRunning(ctx context.Context) error {
	original := d.containers[0]
	before, err := d.runIn(ctx, original.Name, "redis-cli set motto unsaved >/dev/null; "+describeRedis, "")
	if err != nil {
		return err
	}
	d.log.line("vzcluster clone %s twin --memory --count %d", original.Name, cloneCount)
	return d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		start := time.Now()
		made, err := cl.Clones(ctx, original.Name,
			api.ClonesRequest{Clone: api.CloneRequest{Name: "twin"}, Count: cloneCount, Memory: true})
		if err != nil {
			return err
		}
		d.result.Clone = cloneResult{Clones: len(made), Seconds: time.Since(start).Seconds()}
		if err := d.showClones(ctx, original, made, strings.Fields(before)); err != nil {
			return err
		}
		for _, c := range made { // the later steps need the capacity
			if _, err := cl.Action(ctx, c.Name, "destroy", api.ActionRequest{Force: true, Now: true}); err != nil {
				return err
			}
		}
		d.log.line("destroyed the clones")
		return nil
	})
}

// showClones checks that the same redis runs in all containers. Before is the original's output of describeRedis.
func (d *demo) showClones(ctx context.Context, original api.Container, made []api.Created, before []string) error {
	v := view.View{Header: []string{"ADDRESS", "HOSTNAME", "REDIS RUN ID", "KEY IN MEMORY"}}
	for _, c := range append([]api.Created{{Name: original.Name, Addresses: original.Addresses}}, made...) {
		out, err := d.runIn(ctx, c.Name, describeRedis, "")
		if err != nil {
			return err
		}
		got := strings.Fields(out)
		if want := append([]string{c.Name}, before[1:]...); !slices.Equal(got, want) {
			return fmt.Errorf("%s reports %q instead of %q", c.Name, got, want)
		}
		own, _, _ := strings.Cut(c.Addresses[0], "/")
		v.Rows = append(v.Rows, append([]string{own}, got...))
	}
	d.log.line("after %.1f s, the same redis process runs in %d containers", d.result.Clone.Seconds, len(v.Rows))
	d.log.block(v.Table())
	return nil
}
