package vm

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

// The kernel of the machines marks written pages. What is read and sent because of these marks must be what reading all of the
// memory finds: the tests of migrate/memory, of which those skip themselves elsewhere.
func TestWrittenPagesAreTracked(t *testing.T) {
	longOnly(t)
	k := sharedLab(t)
	out := k.tests(shared.memory, "Tracked|LeftOut")
	if strings.Contains(out, "SKIP") || !strings.Contains(out, "--- PASS: TestTrackedRoundsAgreeWithReadingAll") {
		t.Fatal(out)
	}
	t.Log(out)
}

// An image grows while it is mounted only where the kernel allows it, and no full disk costs it or a pool anything on this kernel either. These
// machines' file system has project quotas.
func TestStorageOfMachines(t *testing.T) {
	longOnly(t)
	k := sharedLab(t)
	out := k.tests(shared.storage, "Conformance|Below|Mended|NoMoreFiles|OldDirectory")
	if strings.Contains(out, "SKIP") || !strings.Contains(out, "--- PASS: TestFullDiskBelow") {
		t.Fatal(out)
	}
	k.on("host1", "truncate -s 2G /xfs && mkfs.xfs -q /xfs && mount -o loop,prjquota /xfs /var/tmp")
	defer k.on("host1", "umount /var/tmp && rm /xfs")
	if out = k.tests(shared.storage, "Conformance/overlay|OldDirectory"); strings.Contains(out, "SKIP") {
		t.Fatal(out)
	}
}

// tests runs tests of a package on the first machine, and returns what they say.
func (k *kit) tests(program, which string) string {
	k.t.Helper()
	f, err := os.Open(program)
	if err != nil {
		k.t.Fatal(err)
	}
	defer f.Close()
	ctx, cancel := context.WithTimeout(k.t.Context(), 2*patience)
	defer cancel()
	out, err := k.lab.Machines()[0].Run(ctx, `cd "$(mktemp -d)" && cat > it.test && chmod +x it.test && TMPDIR=$PWD ./it.test -test.v -test.run '`+which+`'; code=$?; rm -r "$PWD"; exit $code`, f)
	if err != nil {
		k.t.Fatalf("%v\n%s", err, out)
	}
	return out
}

// Two programs hold as much memory and write to little of it. One has its written pages tracked by the kernel, so that little
// is read while it stands still.
func TestTrackedMemoryShortensTheBlackout(t *testing.T) {
	longOnly(t)
	k := sharedLab(t)
	for _, m := range k.lab.Machines() { // memory that an emulated machine has never used must be made by its host first
		k.on(m.Name, fmt.Sprintf("mount -t tmpfs -o size=100%% all /mnt; head -c %dM /dev/zero > /mnt/all; umount /mnt", 2*ballastMiB()+88))
	}
	const moves = 3
	blackout := map[string]float64{}
	for _, how := range []string{"small", "tracked", "untracked"} {
		mib := ballastMiB()
		if how == "small" { // to say what the size costs
			mib = 16
		}
		c := k.run(how, "busybox", "--ram", fmt.Sprint(mib+128, "M"))
		args := fmt.Sprintf("%s %d", ballastPort, mib)
		if how == "untracked" {
			args += " untracked"
		}
		k.put(how, shared.ballast, args)
		k.isWhole(c)
		var all []float64
		for range moves {
			r := k.migrate(how)
			k.isWhole(c)
			if r.Bytes > (mib+64)<<20 {
				t.Errorf("%s: %d bytes were sent: the rounds do not end", how, r.Bytes)
			}
			t.Logf("%s: %v", how, r.Phases)
			all = append(all, r.BlackoutMS)
		}
		slices.Sort(all)
		blackout[how] = all[moves/2]
		k.vz("stop", how)
	}
	if with, without := blackout["tracked"], blackout["untracked"]; with > without*0.9 {
		t.Errorf("the blackout is %.0f ms with tracked pages and %.0f ms without", with, without)
	} else {
		t.Logf("%.0f ms with tracked pages, %.0f ms without, %.0f ms with 16 MiB", with, without, blackout["small"])
	}
}

// ballastMiB is the memory that is compared with 16 MiB: 256, or what VZCLUSTER_TEST_VM_MIB says beyond that.
func ballastMiB() int64 {
	mib, _ := strconv.ParseInt(os.Getenv("VZCLUSTER_TEST_VM_MIB"), 10, 64)
	return max(mib, 256)
}

// ballastPort is where ballast says whether the memory is whole.
const ballastPort = ":9001"

// isWhole waits until ballast answers, and checks that its memory is what it wrote.
func (k *kit) isWhole(c api.Container) {
	k.t.Helper()
	var line []byte
	k.until("ballast answers", func() error {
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
