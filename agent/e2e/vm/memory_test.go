package vm

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The machines' kernel tracks written pages. This test runs the tests of migrate/memory that need that and skip
// elsewhere. They compare the tracked pages with a full read of the memory.
func TestWrittenPagesAreTracked(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	out := k.runTestBinary(shared.memory, "Tracked|Omitted|Merge")
	if strings.Contains(out, "SKIP") || !strings.Contains(out, "--- PASS: TestTrackedRoundsAgreeWithReadingAll") {
		t.Fatal(out)
	}
	t.Log(out)
}

// The storage tests also pass on the machines' kernel, where a mounted image can grow.
func TestStorageOnMachines(t *testing.T) {
	testenv.NeedLong(t)
	if out := sharedLab(t).runTestBinary(shared.storage, "."); strings.Contains(out, "SKIP") {
		t.Fatal(out)
	}
}

// runTestBinary runs tests of another package on the first machine, and returns their output. It leaves out
// those that need programs which the machines lack.
func (k *kit) runTestBinary(program, which string) string {
	k.t.Helper()
	f, err := os.Open(program)
	if err != nil {
		k.t.Fatal(err)
	}
	defer f.Close()
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*timeout)
	defer cancel()
	out, err := k.lab.Machines()[0].Run(ctx,
		`cd "$(mktemp -d)" && cat > it.test && chmod +x it.test && TMPDIR=$PWD ./it.test -test.v -test.skip `+
			`"OnXFS|OnBtrfs|Interrupted" -test.run '`+which+`'; code=$?; rm -r "$PWD"; exit $code`, f)
	if err != nil || strings.Contains(out, testenv.ErrNoContainers.Error()) {
		k.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// A program holds much memory and writes to little of it. In half of the migrations the kernel tracks the written
// pages, so little is read while the container is frozen. Both kinds alternate and run in both directions.
func TestTrackedMemoryShortensTheDowntime(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	// touch the memory once, because the host allocates an emulated machine's memory on first use
	for _, m := range k.lab.Machines() {
		k.on(m.Name, fmt.Sprintf("mount -t tmpfs -o size=100%% all /mnt; head -c %dM /dev/zero > /mnt/all; umount /mnt",
			2*ballastMiB()+88))
	}
	small := k.measureDowntimes("small", 16, true, true, true, true)
	large := k.measureDowntimes("large", ballastMiB(), true, false, false, true, true, false, false, true)
	with, without := large[true], large[false]
	t.Logf("%.0f ms with tracked pages, %.0f ms without, %.0f ms with 16 MiB", with, without, small[true])
	if with > without*0.9 {
		t.Error("tracked pages do not save a tenth of the downtime")
	}
}

// measureDowntimes migrates ballast once for each entry of tracked, and returns the median downtime of each kind in ms.
func (k *kit) measureDowntimes(name string, mib int64, tracked ...bool) map[bool]float64 {
	k.t.Helper()
	c := k.run(name, "busybox", "--ram", fmt.Sprint(mib+128, "M"))
	k.installProgram(name, shared.ballast, fmt.Sprint(ballastPort, " ", mib))
	all := map[bool][]float64{}
	for _, marks := range tracked {
		k.inside(name, map[bool]string{true: "rm -f /untracked", false: "touch /untracked"}[marks])
		k.checkBallast(c)
		r := k.migrate(name)
		if r.Bytes > (mib+64)<<20 {
			k.t.Errorf("%s: %d bytes were sent: the rounds do not end", name, r.Bytes)
		}
		k.t.Logf("tracked %v: %v", marks, r.Phases)
		all[marks] = append(all[marks], r.DowntimeMS)
	}
	k.checkBallast(c)
	k.vz("stop", name)
	medians := map[bool]float64{}
	for marks, ms := range all {
		slices.Sort(ms)
		medians[marks] = (ms[(len(ms)-1)/2] + ms[len(ms)/2]) / 2
	}
	return medians
}

var ballastFlag = flag.Int64("ballast", 256, "the memory size in MiB that is compared with 16 MiB; at least 256")

func ballastMiB() int64 { return max(*ballastFlag, 256) }

// ballastPort is the port on which ballast reports whether its memory is intact.
const ballastPort = ":9001"

// checkBallast waits until ballast answers, and checks that its memory is intact.
func (k *kit) checkBallast(c api.Container) {
	k.t.Helper()
	var line []byte
	k.waitFor("ballast answers", func() error {
		conn, err := k.lab.Dial(k.t.Context(), address(c)+ballastPort)
		if err != nil {
			return err
		}
		defer conn.Close()
		line, err = io.ReadAll(conn)
		return err
	})
	if string(line) != "good\n" {
		k.t.Fatalf("the memory of %s is wrong: %s", c.Name, line)
	}
}
