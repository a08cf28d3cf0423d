package demo

import (
	"context"
	"errors"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// shortRAM is what the host that runs short offers, in bytes.
const shortRAM = 512 << 20

// growScript starts a service that takes 150 MiB at 20 MiB/s.
const growScript = `systemd-run -q --unit grow perl -e '
	for (1 .. 150) { push @held, "x" x 2**20; select undef, undef, undef, 0.05 } sleep'`

func (d *demo) relieve(ctx context.Context) error {
	host, names := d.fullestOtherHost()
	return d.withClient(host, func(cl *client.Client) error {
		if err := overcommit(ctx, cl, host, 300, hostRAM-shortRAM); err != nil {
			return err
		}
		d.log.line("vzcluster settings set --ram-percent 300; %s now offers only %s", host, cluster.Bytes(shortRAM))
		for _, name := range names {
			if _, err := d.runIn(ctx, name, growScript, ""); err != nil {
				return err
			}
		}
		d.log.line("%s each grow by 20M per second", joinNames(names))
		if err := d.waitForRelief(ctx, cl, host); err != nil {
			return err
		}

		if err := overcommit(ctx, cl, host, 100, 0); err != nil { // the later steps expect no other migrations
			return err
		}
		err := d.waitUntil(ctx, "the migrations to end", func(ctx context.Context) (bool, error) {
			ops, err := cl.Operations(ctx)
			return !slices.ContainsFunc(ops, func(op api.Operation) bool { return !op.Final() }), err
		})
		for _, name := range names {
			_, dead := d.runIn(ctx, name, "systemctl -q is-active grow; systemctl stop grow", "")
			err = errors.Join(err, dead)
		}
		if err != nil {
			return err
		}
		d.log.line("no process was killed")
		return d.checkHTTP(ctx)
	})
}

// fullestOtherHost returns the host with the most containers, other than that of the counter, and their names.
func (d *demo) fullestOtherHost() (host string, names []string) {
	on := map[string][]string{}
	for _, ct := range d.containers {
		on[ct.Host] = append(on[ct.Host], ct.Name)
		if ct.Host != d.containers[0].Host && len(on[ct.Host]) > len(on[host]) {
			host = ct.Host
		}
	}
	return host, on[host]
}

// overcommit sets the cluster's ratio for memory, and the bytes that a host keeps for itself.
func overcommit(ctx context.Context, cl *client.Client, host string, percent, reserve int64) error {
	settings, err := cl.Settings(ctx)
	if err != nil {
		return err
	}
	settings.Policy.RAMPercent = percent
	if _, err := cl.UpdateSettings(ctx, settings); err != nil {
		return err
	}
	_, err = cl.SetHost(ctx, host, api.HostSetRequest{Reserve: &cluster.Resources{RAM: reserve}})
	return err
}

// waitForRelief waits for the first migration away from a host, and records it.
func (d *demo) waitForRelief(ctx context.Context, cl *client.Client, host string) error {
	return d.waitUntil(ctx, host+" to relieve itself", func(ctx context.Context) (bool, error) {
		ops, err := cl.Operations(ctx)
		i := slices.IndexFunc(ops, func(op api.Operation) bool {
			return op.From == host && op.Status == cluster.OpDone && op.Result != nil
		})
		if i < 0 {
			return false, err
		}
		moved := slices.IndexFunc(d.containers, func(ct api.Container) bool { return ct.ID == ops[i].Container })
		d.result.Relief = newMigrationResult(d.containers[moved].Name, *ops[i].Result)
		d.log.line("%s", ops[i].Why)
		d.log.line("the cluster migrated %s by itself, %s", d.result.Relief.Container, d.result.Relief)
		return true, nil
	})
}
