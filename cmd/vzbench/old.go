package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// oldExtents is the number of extents of an old image. A database makes that many in minutes after a snapshot.
const oldExtents = 100_000

// withOldImages returns the cases, and after each case of disks its variant NAME-old.
func withOldImages(cases []benchmark) (all []benchmark) {
	for _, c := range cases {
		all = append(all, c)
		if !c.disks {
			continue
		}
		old := c
		old.name += "-old"
		old.run = func(ctx context.Context, b *bench, runs int) ([]result, error) {
			b.extents = b.sized(oldExtents)
			results, err := c.run(ctx, b, runs)
			for i := range results {
				results[i].Case += "-old"
			}
			return results, err
		}
		all = append(all, old)
	}
	return all
}

// ageMiB returns the space that age takes on a disk.
func (b *bench) ageMiB() int { return b.extents * 9 >> 10 }

// age fragments the image below a directory of a container, if the case has old images.
func (b *bench) age(ctx context.Context, v *build, container, dir string) error {
	if b.extents == 0 {
		return nil
	}
	program, err := os.Open(v.loadProgram)
	if err != nil {
		return err
	}
	defer program.Close()
	const script = `cat >/scatter; chmod 755 /scatter; /scatter scatter "$0/old" "$1"`
	_, err = v.run(ctx, program, "exec", container, "--", "sh", "-ec", script, dir, strconv.Itoa(b.extents))
	return err
}

// ageDirectory is age for a directory of this machine.
func (b *bench) ageDirectory(ctx context.Context, dir string) error {
	if b.extents == 0 {
		return nil
	}
	scatter := exec.CommandContext(ctx, b.options.load, "scatter", dir+"/old", strconv.Itoa(b.extents))
	if out, err := scatter.CombinedOutput(); err != nil {
		return fmt.Errorf("failed to write a fragmented file: %w: %s", err, out)
	}
	return nil
}

// writeWaitCases returns the cases that measure how long a synced write waits, in an old image on shared storage.
func writeWaitCases() (cases []benchmark) {
	for _, extents := range []int{oldExtents, 4 * oldExtents} {
		name := fmt.Sprintf("write-wait-%dk", extents/1000)
		run := func(ctx context.Context, b *bench, pairs int) ([]result, error) {
			b.extents = b.sized(extents)
			return writeWaits(ctx, b, name, pairs)
		}
		cases = append(cases, benchmark{name: name, set: "shared", runs: 3, run: run})
	}
	return cases
}

// waitsFile gets the output of `load sync`.
const waitsFile = "/dev/shm/waits"

func writeWaits(ctx context.Context, b *bench, name string, pairs int) (results []result, _ error) {
	builds, err := b.builds(ctx, 2, "--shared-storage")
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := b.startSyncing(ctx, v); err != nil {
			return nil, err
		}
	}
	for _, step := range []struct {
		name         string
		timed, after []string
	}{
		{"migration", []string{"migrate", "c"}, nil},
		{"snapshot", []string{"snapshot", "create", "c", "s"}, []string{"snapshot", "rm", "c", "s"}},
	} {
		waits, times := samples{}, samples{}
		err := alternate(builds, pairs, func(v *build) error {
			took, waited, err := v.longestWait(ctx, step.timed, step.after)
			logf("%s, %s: took %.0f ms, and a write waited %.0f ms", step.name, v.name, took, waited)
			waits.add(v, waited)
			times.add(v, took)
			return err
		})
		if err != nil {
			return nil, err
		}
		results = append(results, waits.compare(name+"-"+step.name), times.compare(name+"-"+step.name+"-command"))
	}
	return results, nil
}

// startSyncing starts the container "c" with an old image in the shared storage pool, and `load sync` in it.
func (b *bench) startSyncing(ctx context.Context, v *build) error {
	if err := v.warm(ctx, "busybox", "host2"); err != nil {
		return err
	}
	err := v.do(ctx, "run", "c", "--template", "busybox", "--host", "host1", "--wait", "--cpus", "0", "--ram", "512M",
		"--disk", fmt.Sprint(b.ageMiB()+128, "M"), "--storage", lab.SharedPool)
	if err != nil {
		return err
	}
	if err := b.age(ctx, v, "c", "/"); err != nil {
		return err
	}
	return v.do(ctx, "exec", "c", "--", "sh", "-c", `setsid /scatter sync /log </dev/null >>"$0" 2>&1 &`, waitsFile)
}

// longestWait times a command, and then runs a second one unless that is nil. It also returns the longest wait of a
// write in "c" until the image that they have deleted is gone. Both figures are in ms.
func (v *build) longestWait(ctx context.Context, timed, after []string) (took, waited float64, err error) {
	inodes, err := v.sharedInodes(ctx)
	if err != nil {
		return 0, 0, err
	}
	if err := v.do(ctx, "exec", "c", "--", "sh", "-c", `: >"$0"`, waitsFile); err != nil {
		return 0, 0, err
	}
	begin := time.Now()
	err = v.do(ctx, timed...)
	took = ms(time.Since(begin))
	if err == nil && after != nil {
		err = v.do(ctx, after...)
	}
	if err == nil {
		err = waitWithin(ctx, copyTimeout, "the deletion of an image", time.Second, func() (bool, error) {
			now, err := v.sharedInodes(ctx)
			return now <= inodes, err
		})
	}
	if err != nil {
		return 0, 0, err
	}
	// The next line ends a wait that may still last.
	const script = `n=$(wc -l <"$0"); while [ $(wc -l <"$0") = $n ]; do pidof scatter >/dev/null; sleep 0.1; done
		sort -n "$0" | tail -1`
	out, err := v.run(ctx, nil, "exec", "c", "--", "sh", "-ec", script, waitsFile)
	if err != nil {
		return 0, 0, err
	}
	waited, err = strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
	return took, waited, err
}

// sharedInodes returns the number of inodes in use in the shared storage pool. XFS frees that of a deleted image in the
// background, after its extents.
func (v *build) sharedInodes(ctx context.Context) (int, error) {
	out, err := v.exec(ctx, "host1", "sh", "-ec", `df --output=iused "$0" | tail -1`, lab.SharedDir)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(out)))
}
