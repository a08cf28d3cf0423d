package demo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// failOver powers off the host of a highly available container, and measures when the external machine is served again.
func (d *demo) failOver(ctx context.Context) error {
	const file, text = "/var/www/html/note", "written before the power failure"
	name := d.containers[0].Name
	if _, err := d.runIn(ctx, name, "cat >"+file+"; sync", text); err != nil {
		return err
	}
	old, err := d.protect(ctx, name)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := d.lab.PowerOff(ctx, old.Host); err != nil {
		return err
	}
	d.log.line("powered %s off; its other containers have no standby and stay down until it returns", old.Host)
	if _, err := d.runOutside(ctx, "vzcluster", "demo-client", "http", d.pageAt(old.HA.Standby, old)); err != nil {
		return err
	}
	d.result.Failover = failoverResult{From: old.Host, To: old.HA.Standby, Seconds: time.Since(start).Seconds()}
	d.log.line("%s serves HTTP again after %.1f s", name, d.result.Failover.Seconds)
	if err := d.lab.Start(ctx, old.Host); err != nil {
		return err
	}
	now, err := d.waitForContainer(ctx, name, "a new standby",
		func(ct api.Container) bool { return ct.State == cluster.Running && ct.HA.Ready })
	if err != nil {
		return err
	}
	got, err := d.runIn(ctx, name, "cat "+file, "")
	if err != nil {
		return err
	}
	sameAddresses := now.MAC == old.MAC && slices.Equal(now.Addresses, old.Addresses)
	if now.Host != old.HA.Standby || !sameAddresses || got != text {
		return fmt.Errorf("%s runs on %s with %s and %v, and %s contains %q", name, now.Host, now.MAC, now.Addresses,
			file, got)
	}
	d.log.line("%s runs on %s with the same addresses, MAC and files", name, now.Host)
	d.log.line("powered %s on; the new standby is on %s", old.Host, now.HA.Standby)
	return d.checkHTTP(ctx)
}

// protect switches high availability on and waits for the first sync.
func (d *demo) protect(ctx context.Context, name string) (api.Container, error) {
	start := time.Now()
	if err := d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		_, err := cl.Set(ctx, name, api.SetRequest{"ha": true})
		return err
	}); err != nil {
		return api.Container{}, err
	}
	ct, err := d.waitForContainer(ctx, name, "the first sync", func(ct api.Container) bool { return ct.HA.Ready })
	if err == nil {
		d.log.line("set %s --ha: it runs on %s, and %s has a complete copy after %.1f s", name, ct.Host, ct.HA.Standby,
			time.Since(start).Seconds())
	}
	return ct, err
}

// waitForContainer waits until a container meets a condition, and returns it.
func (d *demo) waitForContainer(
	ctx context.Context, name, what string, met func(api.Container) bool,
) (ct api.Container, err error) {
	err = d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		return d.waitUntil(ctx, what, func(ctx context.Context) (_ bool, err error) {
			ct, err = cl.Container(ctx, name)
			return met(ct), err
		})
	})
	return ct, err
}
