package vm

import (
	"flag"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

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
