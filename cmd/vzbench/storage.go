package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// Sizes of the storage set.
const (
	snapshotMiB    = 2048
	secondsPerSide = 60 // of pgbench, before and after a snapshot
)

// storageCases returns the cases of the storage set.
func storageCases() []benchmark {
	cases := []benchmark{
		{name: "first-run", set: "storage", runs: 6, run: firstRun},
		{name: "commands", set: "storage", runs: 10, run: everydayCommands},
	}
	for _, d := range []disks{{"reserved", []string{"--reserve-disk"}}, {"thin", nil}} {
		cases = append(cases, benchmark{name: "xfs-" + d.name, set: "storage", runs: 4, disks: true, run: d.copies},
			benchmark{name: "xfs-pgbench-" + d.name, set: "storage", runs: 3, disks: true, run: d.pgbench})
	}
	return cases
}

// disks is a way to store the disks of containers.
type disks struct {
	name  string
	flags []string // of the lab
}

// moveToXFS moves the data directory $0 to a new XFS. Its image $1 lies in the former directory, and is removed with
// the lab. Direct I/O keeps the machine's page cache from absorbing the writes.
const moveToXFS = `cd "$0"; truncate -s 40G "$1"; mkfs.xfs -q "$1"; mkdir /run/xfs; mount -o loop "$1" /run/xfs
	losetup --direct-io=on "$(findmnt -no SOURCE /run/xfs)"; chmod --reference=. /run/xfs
	find . -mindepth 1 -maxdepth 1 ! -name "$1" -exec cp -a -t /run/xfs {} +; cd /; mount --move /run/xfs "$0"`

// startOnXFS moves the data of a lab with one host to XFS, and starts the container "c" there.
func (b *bench) startOnXFS(ctx context.Context, v *build, template string) error {
	if err := v.runAll(
		ctx,
		[]string{"lab", "kill", "--name", v.labName(), "--stay", "host1"},
		// mount would reuse the loop device of another lab whose image has the same path.
		v.on("host1", "sh", "-ec", moveToXFS, hostData, v.labName()+".xfs"),
		[]string{"lab", "start", "--name", v.labName(), "host1"},
	); err != nil {
		return err
	}
	if err := v.importAfterRestart(ctx, template); err != nil {
		return err
	}
	disk := fmt.Sprint(4<<10+b.ageMiB(), "M")
	err := v.do(ctx, "run", "c", "--template", template, "--wait", "--cpus", "0", "--ram", "2G", "--disk", disk)
	if err != nil {
		return err
	}
	return b.age(ctx, v, "c", "/")
}

// importAfterRestart imports a template as soon as the agent accepts it.
func (v *build) importAfterRestart(ctx context.Context, template string) error {
	var failure error
	err := waitWithin(ctx, copyTimeout, "the agent to accept a template", time.Second, func() (bool, error) {
		failure = v.importTemplate(ctx, template)
		return failure == nil, ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("%w: %w", err, failure)
	}
	return nil
}

// usedSpace returns the MiB in use on the first host's file system, once they no longer change. XFS frees the blocks of
// a deleted file in the background.
func (v *build) usedSpace(ctx context.Context) (used float64, err error) {
	err = waitWithin(ctx, copyTimeout, "the used space to settle", 2*time.Second, func() (bool, error) {
		out, err := v.run(ctx, nil, v.on("host1", "sh", "-ec", `sync -f "$0"; df -m --output=used "$0" | tail -1`,
			hostData)...)
		if err != nil {
			return false, err
		}
		previous := used
		used, err = strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
		return used == previous, err
	})
	return used, err
}

// copies measures the time and the space of a snapshot, and of a clone, of a running container with 2 GiB on XFS.
func (d disks) copies(ctx context.Context, b *bench, pairs int) (results []result, err error) {
	builds, err := b.builds(ctx, 1, d.flags...)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := b.startOnXFS(ctx, v, "busybox"); err != nil {
			return nil, err
		}
		if err := v.do(ctx, "exec", "c", "--", "dd", "if=/dev/urandom", "of=/data", "bs=1M", "conv=fsync",
			fmt.Sprint("count=", b.sized(snapshotMiB))); err != nil {
			return nil, err
		}
	}
	for _, c := range []struct{ create, remove []string }{
		{[]string{"snapshot", "create", "c", "s"}, []string{"snapshot", "rm", "c", "s"}},
		{[]string{"clone", "c", "copy"}, []string{"destroy", "-y", "--now", "copy"}},
	} {
		name := "xfs-" + d.name + "-" + c.create[0]
		times := samples{}
		space := samples{}
		err := alternate(builds, pairs, func(v *build) error {
			before, err := v.usedSpace(ctx)
			if err != nil {
				return err
			}
			took, err := v.timed(ctx, c.create...)
			if err != nil {
				return err
			}
			after, err := v.usedSpace(ctx)
			if err != nil {
				return err
			}
			times.add(v, took)
			space.add(v, after-before)
			logf("%s, %s: %.0f ms, %.0f MiB", name, v.name, took, after-before)
			return v.runAll(ctx, c.remove)
		})
		if err != nil {
			return nil, err
		}
		results = append(results, times.compare(name), space.compare(name+"-space").withUnit("MiB"))
	}
	return results, nil
}

// pgbench compares the minute after a snapshot on XFS with the minute before it. It needs no baseline.
func (d disks) pgbench(ctx context.Context, b *bench, runs int) ([]result, error) {
	v := b.options.builds()[0]
	if err := v.up(ctx, 1, d.flags...); err != nil {
		return nil, err
	}
	b.compared = append(b.compared, v)
	if err := b.startOnXFS(ctx, v, "postgres"); err != nil {
		return nil, err
	}
	postgres := func(format string, n int) ([]byte, error) {
		return v.run(ctx, nil, "exec", "c", "--", "su", "-", "postgres", "-c", fmt.Sprintf(format, n))
	}
	const fill = "until pg_isready -q; do sleep 1; done; pgbench -i -q -s %d"
	if _, err := postgres(fill, b.sized(pgbenchScale)); err != nil {
		return nil, err
	}
	var before, after []float64
	measure := func(samples *[]float64, first ...[]string) error {
		if err := v.runAll(ctx, first...); err != nil {
			return err
		}
		out, err := postgres("pgbench -n -c 4 -T %d", b.sized(secondsPerSide))
		if err != nil {
			return err
		}
		transaction, err := transactionTime(out)
		*samples = append(*samples, transaction)
		return err
	}
	checkpoint := []string{"exec", "c", "--", "su", "-", "postgres", "-c", "psql -c checkpoint"}
	for range runs {
		if err := measure(&before, checkpoint); err != nil {
			return nil, err
		}
		if err := measure(&after, checkpoint, []string{"snapshot", "create", "c", "s"}); err != nil {
			return nil, err
		}
		logf("pgbench: %.0f transactions per second before the snapshot, %.0f after it", 1000/last(before),
			1000/last(after))
		if err := v.do(ctx, "snapshot", "rm", "c", "s"); err != nil {
			return nil, err
		}
	}
	return []result{compare("xfs-pgbench-"+d.name+"-transaction", after, before)}, nil
}

// firstRun measures `run --wait` of Debian on a host that lacks the template.
func firstRun(ctx context.Context, b *bench, pairs int) ([]result, error) {
	const template = "debian-12"
	builds, err := b.builds(ctx, 2)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := v.importTemplate(ctx, template); err != nil {
			return nil, err
		}
		// This container keeps the copy of host1 from being collected.
		if err := v.do(ctx, "create", "keeper", "--template", template, "--host", "host1"); err != nil {
			return nil, err
		}
	}
	times := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		took, err := v.timed(ctx, "run", "c", "--template", template, "--host", "host2", "--wait")
		if err == nil {
			_, err = v.run(ctx, nil, "destroy", "-y", "-f", "--now", "c")
		}
		if err != nil {
			return err
		}
		times.add(v, took)
		logf("first-run, %s: %.0f ms", v.name, took)
		return waitUntil(ctx, "host2 to delete the template", time.Second, func() (bool, error) {
			_, _ = v.run(ctx, nil, "template", "gc", "--older", "0s") // it keeps a copy during a cleanup
			left, err := v.exec(ctx, "host2", "ls", "-A", hostData+"/templates")
			return len(left) == 0, err
		})
	})
	return []result{times.compare("first-run")}, err
}
