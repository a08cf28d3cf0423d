package engine_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// A container may mount something where its host has mounted something too. Each case is restored twice, because the
// first restore changes the IDs and the order of the mounts.
func TestOwnMountsAtExternalPathsAreKept(t *testing.T) {
	const functions = `set -e
		fill() { for d; do mkdir -p $d; mount -t tmpfs -o nosuid,nodev,noexec tmpfs $d; echo $d >$d/f; done; }
		start() { mkfifo /ready; setsid "$@" </dev/null >/dev/null 2>&1 & cat /ready; }
		`
	for _, c := range []struct{ name, mount, read, want string }{
		{
			"on top", "echo below | tee /data/f >/dev/shm/f; fill /dev/shm /run /run/lock /data /sys/block /proc/fs",
			"cat /dev/shm/f /run/f /run/lock/f /data/f /sys/block/f /proc/fs/f; " +
				"umount /dev/shm /data; cat /dev/shm/f /data/f",
			"/dev/shm /run /run/lock /data /sys/block /proc/fs below below",
		},
		{
			"in their place", `umount /dev/shm /data; fill /dev/shm /data; echo deleted >/dev/shm/g
				start sh -c 'exec 3</dev/shm/g; rm /dev/shm/g; echo >/ready; exec sleep 999'`,
			"cat /dev/shm/f /data/f /proc/$(pidof sleep)/fd/3", "/dev/shm /data deleted",
		},
		{
			"twice, with other flags", "fill /dev/shm; mount -t tmpfs tmpfs /dev/shm; echo top >/dev/shm/f",
			"cat /dev/shm/f; umount /dev/shm; cat /dev/shm/f", "top /dev/shm",
		},
		{
			"binds", `mkdir /a /data/b; echo a >/a/f; echo b >/data/b/f; umount /run/lock
				mount -o bind /a /run/lock; mount -o bind /data/b /data; mount -o bind /a/f /proc/keys`,
			"cat /run/lock/f /data/f /proc/keys", "a b a",
		},
		{
			"read-only or covered, in their place", `umount /sys/block /proc/fs /data; fill /sys/block /proc/fs
				mount -o remount,ro tmpfs /sys/block; mount -o remount,ro tmpfs /proc/fs
				mkdir /a; echo a >/a/f; mount -o bind /a /data; mount --make-private /data; fill /data`,
			"umount /data; cat /sys/block/f /proc/fs/f /data/f", "/sys/block /proc/fs a",
		},
		{
			"as an earlier version has booted it", `umount /run/lock /run /dev/shm
				for d in /run /run/lock /dev/shm; do
					mount -o bind $d $d; mount -o remount,bind,nosuid,nodev $d; echo $d >$d/f
				done`,
			"cat /run/f /run/lock/f /dev/shm/f", "/run /run/lock /dev/shm",
		},
		{
			"in another namespace", `fill /dev/shm
				start unshare -m sh -c 'mount -t tmpfs tmpfs /run; echo own >/run/f; echo >/ready; exec sleep 999'`,
			"echo new >>/dev/shm/f; cd /proc/$(pidof sleep)/root; cat dev/shm/f run/f; test ! -e /run/f",
			"/dev/shm new own",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			h, s := newHost(t)
			data := filepath.Join(h.dir, "data")
			must(t, os.Mkdir(data, 0o755))
			s.Mounts = []runtime.DirMount{{Source: data, Path: "/data"}}
			must(t, h.Lifecycle.Start(t.Context(), s))
			h.run(functions + c.mount)

			for range 2 {
				must(t, h.Suspender.Suspend(t.Context(), s))
				must(t, h.Lifecycle.Start(t.Context(), s))
			}
			if got := h.run("out=$(" + c.read + ") && echo $out"); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

// Exec must work whatever is mounted on /dev.
func TestScanFindsCoveredFiles(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(`set -e; mkdir /open /cwd /exe /free; touch /open/f; cp /bin/busybox /exe/sleep
		start() { setsid "$@" 999 </dev/null >/dev/null 2>&1 & until grep -q sleep /proc/$!/comm; do :; done; }
		start sleep 3</open/f; start /exe/sleep; rm /exe/sleep; cd /cwd; start sleep`)
	for _, c := range []struct{ dir, options, want string }{
		{"/free", "rw", ""},
		{"/open", "rw", ""},
		{"/cwd", "rw", ""},
		{"/exe", "rw", "uses /exe/sleep (deleted),"},
		{"/dev", "rw", "uses /dev/null,"},
		{"/dev", "noexec", "uses /dev/null,"},
	} {
		h.run("mount -t tmpfs -o " + c.options + " tmpfs " + c.dir)
		scan, err := h.Migration.Scan(s.ID)
		must(t, err)
		found := ""
		for _, p := range scan.Processes {
			for _, o := range p.Obstacles {
				found += o.What
			}
		}
		if !strings.Contains(found, c.want) || (found == "") != (c.want == "") {
			t.Errorf("with a mount on %s, the scan has found %q", c.dir, found)
		}
		h.run("umount -l " + c.dir)
	}
}
