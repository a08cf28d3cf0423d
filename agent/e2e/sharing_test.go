package e2e

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// forkedWorkers starts nine processes that share 40 MiB: a parent, four children and four grandchildren. Each changes
// one byte. As separate copies they would not fit into 256 MiB. After the forks, the parent changes the bounds of its
// mapping, and rewrites or discards half of the pages. On SIGUSR1, each process reports whether its memory is intact.
const forkedWorkers = `
import mmap, os, signal, time, zlib
data = mmap.mmap(-1, 44 << 20, mmap.MAP_PRIVATE)
data.write(os.urandom(40 << 20))
def report(*_):
    with open("/run/workers.sums", "a") as f:
        print(zlib.crc32(data) == want, file=f)
signal.signal(signal.SIGUSR1, report)
for i in range(4):
    if os.fork() == 0:
        data[i << 12] = os.fork() & 255
        if i == 2:
            data.madvise(mmap.MADV_DONTNEED, 19 << 20, 2 << 20)
        want = zlib.crc32(data)
        break
else:
    data.resize(42 << 20)
    data[:16 << 20] = os.urandom(16 << 20)
    data.madvise(mmap.MADV_DONTNEED, 16 << 20, 4 << 20)
    want = zlib.crc32(data)
    open("/run/workers.ready", "w").write(str(os.getpid()))
time.sleep(999)
`

// peakMemory returns the most bytes that a container has used on its host.
func (k *kit) peakMemory(name string) int64 {
	k.t.Helper()
	c := k.show(name)
	out, _ := k.on(c.Host, fmt.Sprintf(
		"cd /sys/fs/cgroup; cat vz/%[1]d/memory.peak memory/vz/%[1]d/memory.max_usage_in_bytes 2>/dev/null", c.ID))
	n, err := strconv.ParseInt(out, 10, 64)
	if err != nil {
		k.t.Fatal(err)
	}
	return n
}

func TestForkedWorkersKeepSharingOrAreRefused(t *testing.T) {
	k := debianLab(t)
	k.buildWorkloads()
	name := k.run("forked", workloads, "--ram", "256M", "--cpus", "2", "--wait").Name
	k.inside(name, `mkdir /run/systemd/system/workers.service.d
		printf '[Service]\nKillMode=process\n' > /run/systemd/system/workers.service.d/keep.conf`)
	k.startScript(name, "workers", forkedWorkers)
	alive := func(want string) {
		t.Helper()
		k.waitFor(want+" workers", recoveryTimeout, func() error {
			if got := k.inside(name, "pgrep -cx python3 || true"); got != want {
				return fmt.Errorf("there are %s", got)
			}
			return nil
		})
	}
	alive("9")

	// Both leave the container on its host, where the peak of its memory use can be read afterwards.
	before := k.peakMemory(name)
	k.vz("snapshot", "create", name, "shared", "--memory")
	// refused after the pre-copy rounds
	k.mustFail(7, []string{"limit is 1ms"}, "migrate", name, "--max-downtime", "1ms")
	// Half a copy of the data is allowed, because systemd and exec use memory meanwhile.
	if after := k.peakMemory(name); after > before+20<<20 {
		t.Errorf("reading the memory raised its peak from %d to %d bytes", before, after)
	}
	before = k.memoryUse(name)
	if r := k.migrate(name); r.OOMKills != 0 {
		t.Errorf("the migration reports %d OOM kills", r.OOMKills)
	}
	if after := k.memoryUse(name); after > before+20<<20 {
		t.Errorf("the container uses %d MiB on the source and %d MiB on the target", before>>20, after>>20)
	}
	k.inside(name, "pkill -USR1 -x python3")
	k.waitFor("all workers find their memory intact", recoveryTimeout, func() error {
		if got := k.inside(name, "cat /run/workers.sums 2>&1 || true"); strings.Count(got, "True") != 9 {
			return fmt.Errorf("they report %q", got)
		}
		return nil
	})
	r := k.try("migrate", name, "--mode", cluster.ModePostCopy, "--check-only")
	if r.code != 7 || !strings.Contains(r.stdout, "use --mode live") {
		t.Errorf("post-copy is not refused: %v", r)
	}

	// Without their parent, the children come back with a copy each.
	k.inside(name, "kill $(cat /run/workers.ready)")
	alive("8")
	k.vz("set", name, "--ram", "160M")
	for _, args := range [][]string{
		{"migrate", name}, {"suspend", name}, {"snapshot", "create", name, "s", "--memory"},
	} {
		k.mustFail(7, []string{"as copies", "set CT --ram"}, args...)
	}
	alive("8")
	if !testenv.Long() {
		return
	}
	k.vz("set", name, "--ram", "256M")
	k.vz("snapshot", "create", name, "orphans", "--memory")
	k.vz("set", name, "--ram", "160M")
	k.mustFail(7, []string{"cannot switch", "as copies"}, "snapshot", "switch", name, "orphans", "-y")
	alive("8")
	k.vz("set", name, "--ram", "256M")
	k.vz("suspend", name)
	k.mustFail(7, []string{"cannot resume", "as copies"}, "set", name, "--ram", "160M")
	k.vz("resume", name)
	alive("8")
}

func TestAnOOMKillDuringAMigrationIsReported(t *testing.T) {
	k := sharedLab(t)
	c := k.run("oom", "busybox", "--ram", "32M", "--cpus", "1")
	k.inside(c.Name, `setsid sh -c 'for i in $(seq 2000); do
		dd if=/dev/zero of=/dev/null bs=256M count=1; usleep 20000; done' </dev/null >/dev/null 2>&1 &`)
	// The OOM killer may also make the dump fail. Then the error reports the kills.
	if r := k.try("migrate", c.Name); !strings.Contains(r.stderr, "the OOM killer killed") {
		t.Errorf("the migration ended with %v", r)
	}
}
