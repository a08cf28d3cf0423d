package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// holdDeletedFiles starts processes that use deleted files of every kind in the current directory. It appends their
// pids to /tmp/pids.
const holdDeletedFiles = `
hold() {
	setsid "$@" </dev/null >/dev/null 2>&1 & echo $! >>/tmp/pids
	until [ "$(cat /proc/$!/comm)" = sleep ]; do :; done
}
odd=$(printf 'a b\377') long=$(printf '%0250d' 0)
mkdir -p bin gone/deep cwd taken-dir now-link now-file far/away
cp /bin/busybox bin/sleep
for f in replaced removed gone/deep/file now-link/file now-file/file linked twin "$odd" "$long" 'live (deleted)'; do
	echo "old $f" >"$f"
done
chown 1234:567 replaced; chmod 4750 replaced; ln linked far/away/other; ln twin twin2; mkfifo fifo
dd if=/bin/busybox of=sparse bs=4096 count=3 seek=1000 2>/dev/null
for i in 1 2 3 4; do hold "$PWD/bin/sleep" 9999 3<replaced; done
hold sleep 9999 3<removed 4<gone/deep/file 5<now-link/file 6<now-file/file 7<"$odd" 8<"$long" 9<'live (deleted)'
hold sleep 9999 3<>linked 4<twin 5<twin2 6<>fifo 7<sparse
(cd cwd; hold sleep 9999); (cd taken-dir; hold sleep 9999); (cd gone/deep; hold sleep 9999)
rm -r removed gone cwd taken-dir now-link now-file linked twin twin2 fifo sparse
for f in bin/sleep replaced "$odd" "$long" linked; do echo new >new; mv new "$f"; done
mkdir taken-dir; ln -s /etc now-link; echo new >now-file
`

// describeDeletedFiles prints the attributes and contents of the files that these processes use.
const describeDeletedFiles = `
for pid in 1 $(cat /tmp/pids); do
	for f in /proc/$pid/exe /proc/$pid/cwd /proc/$pid/fd/[3-9]; do
		[ -e $f ] || continue
		stat -L -c "$f %A %u:%g" $f
		[ ! -f $f ] || { stat -L -c "%s %Y %h" $f; md5sum <$f; }
	done
done`

// nameDeletedFiles prints the names of those files whose name a restore keeps.
const nameDeletedFiles = `
for pid in 1 $(cat /tmp/pids); do for f in /proc/$pid/exe /proc/$pid/fd/[3-9]; do readlink $f; done; done |
	grep -E '^/(bin|srv|vol)/(.*/)?(busybox|sleep|replaced|removed|deep/file|fifo|live|000)'`

// describeTrees prints the names and contents of the files in the directories of the test.
const describeTrees = `
find /srv /vol /bin /mnt | sort
find /srv /vol /bin /mnt -type f -exec md5sum {} + | sort`

// TestDeletedFilesSurviveEveryRestore covers updated programs and other deleted files in the root, in a volume and on a
// tmpfs. Each restore must give the processes their old files and leave the new ones alone.
func TestDeletedFilesSurviveEveryRestore(t *testing.T) {
	k := sharedLab(t)
	k.vz("volume", "create", "deleted")
	t.Cleanup(func() { _ = k.command(context.Background(), "host1", "volume", "rm", "-y", "deleted").Run() })
	c := k.run("deleted", "busybox", "--volume", "deleted:/vol", "--cpus", "0")
	k.inside(c.Name, "mkdir -p /srv /mnt && mount -t tmpfs tmpfs /mnt")
	dirs := []string{"/srv", "/vol", "/mnt"}
	for _, dir := range dirs {
		k.inside(c.Name, "set -e; cd "+dir+holdDeletedFiles)
	}
	// Init runs a file of the template. The large file exceeds the 64 MiB that were once the limit.
	k.inside(c.Name, `set -e; cp /bin/busybox /bin/new; mv /bin/new /bin/busybox
		dd if=/dev/urandom of=/srv/large bs=1M count=70 2>/dev/null
		{ setsid sleep 9999 </dev/null >/dev/null 2>&1 & echo $! >>/tmp/pids; } 3</srv/large; rm /srv/large`)
	describe := func() []string {
		return strings.Split(k.inside(c.Name, describeDeletedFiles+nameDeletedFiles+describeTrees), "\n")
	}
	want := describe()
	if !slices.Contains(want, "/srv/bin/sleep (deleted)") || !slices.Contains(want, "/bin/busybox (deleted)") {
		t.Fatalf("the processes do not use deleted files:\n%s", strings.Join(want, "\n"))
	}
	for _, step := range [][][]string{
		{{"migrate", c.Name}},
		{{"suspend", c.Name}, {"resume", c.Name}},
		{{"snapshot", "create", c.Name, "s", "--memory"}, {"snapshot", "switch", c.Name, "s", "-y"}},
	} {
		for _, command := range step {
			k.vz(command...)
		}
		if diff := cmp.Diff(want, describe()); diff != "" {
			t.Fatalf("after %v (-before +after):\n%s", step, diff)
		}
	}
	for _, dir := range dirs {
		k.inside(c.Name, "echo changed >"+dir+"/far/away/other")
	}
	seen := k.inside(c.Name, `for pid in $(cat /tmp/pids); do head -c 8 /proc/$pid/fd/3 2>/dev/null; done |
		grep -ao changed | wc -l`)
	if seen != fmt.Sprint(len(dirs)) {
		t.Errorf("%s of %d processes see a change that was made through the other name of their file", seen, len(dirs))
	}
}

func TestNamedSemaphoresStayShared(t *testing.T) {
	k := sharedLab(t)
	c := k.run("semaphores", "busybox")
	k.startProgram(c, testProgram(t, "semaphores"))
	for migrations := range 3 {
		if migrations > 0 {
			k.migrate(c.Name)
		}
		const ask = `rm -f /tmp/answer; touch /tmp/ask
			timeout 30 sh -c 'until [ -s /tmp/answer ]; do sleep 0.05; done'; cat /tmp/answer; echo; ls -A /dev/shm`
		if got := k.inside(c.Name, ask); got != "ok\nsem.linked" {
			t.Fatalf("after %d migrations: %s", migrations, got)
		}
	}
}
