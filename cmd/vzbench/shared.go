package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// sharedMigrations is the number of migrations in a row, after which a shared storage pool must not have grown.
const sharedMigrations = 100

// cephMigrations in a row make a chain of clones that is flattened in the background.
const cephMigrations = 12

// storedDisk is a container with some MiB of files in a storage pool, and the figures of its migrations in ms.
type storedDisk struct {
	largeDisk
	mib              int
	host, other      string
	total, downtimes []float64
}

// sharedStorage compares migrations in a shared storage pool with a first copy between local ones, at 1 Gbit/s.
func sharedStorage(ctx context.Context, b *bench, runs int) ([]result, error) {
	o := largeHosts(3)
	o.SharedStorage = true
	if err := (&largeDisk{bench: b}).prepare(ctx, o); err != nil {
		return nil, err
	}
	local := newStoredDisk(b, cluster.LocalStorage, 4<<10)
	empty := newStoredDisk(b, lab.SharedPool, 1)
	small := newStoredDisk(b, lab.SharedPool, 4<<10)
	large := newStoredDisk(b, lab.SharedPool, 16<<10)
	migrate := func(d *storedDisk) error { return d.migrate(ctx) }
	if err := alternate([]*storedDisk{empty, small, large, local}, runs, migrate); err != nil {
		return nil, err
	}
	results := []result{
		compare("shared-4g-over-local", small.total, local.total),
		compare("shared-16g-over-empty", large.total, empty.total),
		compare("shared-downtime-over-local", small.downtimes, local.downtimes),
	}
	growth, err := small.migrateInARow(ctx)
	return append(results, growth...), err
}

// cephStorage is like sharedStorage for a real Ceph, which shares the machine's CPUs. It is smaller.
func cephStorage(ctx context.Context, b *bench, runs int) ([]result, error) {
	o := largeHosts(3)
	o.Ceph = true
	if err := (&largeDisk{bench: b}).prepare(ctx, o); err != nil {
		return nil, err
	}
	local := newStoredDisk(b, cluster.LocalStorage, 4<<10)
	empty := newStoredDisk(b, lab.CephPool, 1)
	filled := newStoredDisk(b, lab.CephPool, 4<<10)
	migrate := func(d *storedDisk) error { return d.migrate(ctx) }
	if err := alternate([]*storedDisk{empty, filled, local}, runs, migrate); err != nil {
		return nil, err
	}
	results := []result{
		compare("ceph-4g-over-local", filled.total, local.total),
		compare("ceph-4g-over-empty", filled.total, empty.total),
		compare("ceph-downtime-over-local", filled.downtimes, local.downtimes),
	}
	for len(filled.total) < cephMigrations {
		if err := filled.migrate(ctx); err != nil {
			return nil, err
		}
	}
	return append(results, absolute("ceph-4g-longest-in-a-row", "ms", slices.Max(filled.total))), nil
}

func newStoredDisk(b *bench, pool string, mib int) *storedDisk {
	return &storedDisk{largeDisk: largeDisk{bench: b, pool: pool}, mib: b.sized(mib)}
}

// migrate times one migration. A container in a local storage pool is new each time, so that no host has a copy.
func (d *storedDisk) migrate(ctx context.Context) error {
	if d.id == 0 {
		d.host, d.other = "host1", "host2"
		if err := d.fill(ctx, d.mib); err != nil {
			return err
		}
	}
	var move cluster.MoveResult
	begin := time.Now()
	if err := d.ours.decode(ctx, &move, "migrate", d.key(), d.other, "--mode", cluster.ModeLive); err != nil {
		return err
	}
	d.total = append(d.total, ms(time.Since(begin)))
	d.downtimes = append(d.downtimes, move.DowntimeMS)
	d.host, d.other = d.other, d.host
	if d.pool != cluster.LocalStorage {
		return nil
	}
	destroy := destroyCommand(d.key())
	d.id = 0
	return d.ours.runAll(ctx, destroy)
}

// migrateInARow compares the storage pool after many migrations with the one before them.
func (d *storedDisk) migrateInARow(ctx context.Context) ([]result, error) {
	before, err := d.usedSpace(ctx)
	for i := 0; i < d.sized(sharedMigrations) && err == nil; i++ {
		err = d.migrate(ctx)
	}
	if err != nil {
		return nil, err
	}
	after, err := d.usedSpace(ctx)
	return []result{
		compare("shared-space-after-many", []float64{after}, []float64{before}).withUnit("MiB"),
		absolute("shared-4g-in-a-row", "ms", d.total...),
	}, err
}

// usedSpace returns the MiB that the shared storage pool takes.
func (d *storedDisk) usedSpace(ctx context.Context) (float64, error) {
	out, err := d.ours.exec(ctx, d.host, "sh", "-c", fmt.Sprint("df -m --output=used ", lab.SharedDir, " | tail -1"))
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
}
