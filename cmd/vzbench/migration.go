package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// sshKey is a path on the outside machine.
const sshKey = "/run/vzbench-key"

// runcCase compares the downtime of a workload with that under plain runc.
type runcCase struct {
	workload
	step step // Verb says how plain runc migrates
}

// runcCases returns the cases of the migrate set whose baseline is plain runc.
func runcCases() (cases []benchmark) {
	const ssh = `exec ssh -i ` + sshKey + ` -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -q "root@$1" ` +
		loadPath + ` tick`
	for _, c := range []runcCase{
		{
			workload{name: "one-process", template: "busybox", mib: 16},
			step{Verb: "restore-in-place", Mounts: plainStyle},
		},
		{
			workload{name: "gigabyte", template: "busybox", mib: 1024},
			step{Verb: "restore-in-place", Mounts: plainStyle, Copy: true},
		},
		{
			workload{name: "downtime-systemd", template: "debian-12", ram: 512, client: ssh},
			step{Verb: "migrate", Mounts: systemdStyle},
		},
	} {
		cases = append(cases, benchmark{name: c.name, set: "migrate", runs: 10, run: c.compare})
	}
	return cases
}

// compare alternates a migration to another host with a checkpoint and restore by plain runc on one host.
func (c runcCase) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	if err := b.up(ctx, largeHosts(2)); err != nil {
		return nil, err
	}
	if c.client != "" {
		key, err := b.ours.exec(ctx, lab.Outside, "sh", "-c", `ssh-keygen -qt ed25519 -N "" -f $0; cat $0.pub`, sshKey)
		if err != nil {
			return nil, err
		}
		c.setup = fmt.Sprintf("umask 077; mkdir -p /root/.ssh; echo '%s' >/root/.ssh/authorized_keys", key)
	}
	runc, err := b.newBaseline(ctx, c.template, c.step)
	if err != nil {
		return nil, err
	}
	ours := b.newTrial(c.workload, b.ours)
	base := b.newTrial(c.workload, b.ours)
	base.runc = runc
	if err := migrateInTurns(ctx, pairs, ours, base); err != nil {
		return nil, err
	}
	results := []result{compare(c.name, ours.gaps, base.gaps)}
	if c.step.Copy {
		sent := float64(ours.moves[0].Bytes) / (1 << 20) // the later migrations return to a previous host
		wire := compare(c.name+"-wire", []float64{sent}, []float64{float64(ours.mib)})
		results = append(results, wire.withUnit("MiB"))
	}
	return append(results, ours.details()...), nil
}

// postCopy migrates 1 GiB alternately in post-copy mode and live, first while 1% of it is written per second, and then
// half of it. Every host needs `vzcluster setup --post-copy`.
func postCopy(ctx context.Context, b *bench, pairs int) (results []result, err error) {
	if err := b.up(ctx, largeHosts(2)); err != nil {
		return nil, err
	}
	t := b.newTrial(workload{name: "post-copy", template: "busybox", mib: 1024}, b.ours)
	if err := t.start(ctx); err != nil {
		return nil, err
	}
	for _, t.dirty = range []int{10, 500} {
		gaps := map[string][]float64{}
		err := alternate([]string{cluster.ModePostCopy, cluster.ModeLive}, pairs, func(mode string) error {
			t.mode = mode
			if err := t.measure(ctx); err != nil {
				return err
			}
			gaps[mode] = append(gaps[mode], last(t.gaps))
			return nil
		})
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("post-copy-over-live-%d%%", t.dirty/10)
		results = append(results, compare(name, gaps[cluster.ModePostCopy], gaps[cluster.ModeLive]))
	}
	return results, nil
}

// manyConnections migrates a container with 1,000 established connections. The baseline is plain CRIU with a bare
// process that has as many. The case fails if either loses a connection.
func manyConnections(ctx context.Context, b *bench, runs int) ([]result, error) {
	if err := b.up(ctx, largeHosts(2)); err != nil {
		return nil, err
	}
	ours := b.newTrial(workload{name: "connections", template: "busybox", mib: 16, ram: 128}, b.ours)
	if err := ours.start(ctx); err != nil {
		return nil, err
	}
	raw, err := b.startRaw(ctx, 1, 1)
	if err != nil {
		return nil, err
	}
	checkOurs, oursErr := b.ours.holdConnections(ctx, ours.address+":"+loadPort)
	checkBare, err := b.ours.holdConnections(ctx, b.rawAddress(0))
	if err := errors.Join(oursErr, err); err != nil {
		return nil, err
	}
	var baseline []float64
	for range runs {
		if err := ours.measure(ctx); err != nil {
			return nil, err
		}
		d, err := raw.do(ctx, "raw")
		if err != nil {
			return nil, err
		}
		baseline = append(baseline, d.ms())
	}
	results := []result{compare("connections", ours.gaps, baseline)}
	return append(results, ours.details()...), errors.Join(checkOurs(), checkBare())
}

// holdConnections opens 1,000 connections from the outside machine. The returned function checks that all of them
// still echo, and closes them.
func (v *build) holdConnections(ctx context.Context, address string) (check func() error, err error) {
	cmd := v.command(ctx, v.on(lab.Outside, v.loadProgram, "hold", address, "1000")...)
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return nil, err
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		return nil, fmt.Errorf("failed to open the connections to %s: %w", address, err)
	}
	return func() error { return errors.Join(in.Close(), cmd.Wait()) }, nil
}
