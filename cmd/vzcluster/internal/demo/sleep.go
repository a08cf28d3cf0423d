package demo

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func (d *demo) sleepAndWake(ctx context.Context) error {
	ct := d.containers[1]
	return d.withClient(ct.Host, func(cl *client.Client) error {
		sleepAfter := func(value string) error {
			_, err := cl.Set(ctx, ct.Name, api.SetRequest{"sleep_after": value})
			return err
		}
		waitFor := func(state cluster.ContainerState) error {
			return d.waitUntil(ctx, ct.Name+" to be "+string(state), func(ctx context.Context) (bool, error) {
				now, err := cl.Container(ctx, ct.Name)
				d.result.Wake = now.Sleep.Last
				return now.State == state, err
			})
		}
		d.log.line("vzcluster set %s --sleep-after 2s", ct.Name)
		if err := sleepAfter("2s"); err != nil {
			return err
		}
		if err := waitFor(cluster.Sleeping); err != nil {
			return err
		}
		d.log.line("%s is sleeping: it has no processes, and %s answers for its address", ct.Name, ct.Host)
		if err := sleepAfter("never"); err != nil { // the later steps expect it to run
			return err
		}
		if _, err := d.runOutside(ctx, "vzcluster", "demo-client", "http", d.pageAt(ct.Host, ct)); err != nil {
			return err
		}
		if err := waitFor(cluster.Running); err != nil {
			return err
		}
		d.log.line("it woke in %s for %s, and served the page", view.Millis(d.result.Wake.MS), d.result.Wake.Cause)
		return nil
	})
}
