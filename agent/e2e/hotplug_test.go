package e2e

import (
	"context"
	"slices"
	"testing"
)

func (k *kit) wantInside(name, script, want string) {
	k.t.Helper()
	if got := k.inside(name, script); got != want {
		k.t.Errorf("%s: got %q, want %q", script, got, want)
	}
}

func (k *kit) createVolumes(names ...string) {
	for _, name := range names {
		k.vz("volume", "create", name, "--size", "32M")
		k.t.Cleanup(func() { _ = k.command(context.Background(), "host1", "volume", "rm", "-y", name).Run() })
	}
}

// TestMountsChangeWhileRunning has services with mount namespaces of their own.
func TestMountsChangeWhileRunning(t *testing.T) {
	k := debianLab(t)
	k.createVolumes("first", "later", "rules")
	k.runDebian("hot", "--volume", "first:/first")
	boot := k.inside("hot", "cat /proc/sys/kernel/random/boot_id")

	k.mustFail(7, []string{"in use", "redis-server"}, "set", "hot", "--volume", "later:/var/lib/redis")
	k.inside("hot", "redis-cli set n 1; systemctl stop redis-server; ln -s /opt /link")
	k.vz("set", "hot", "--volume", "later:/var/lib/redis", "--volume", "rules:/link/a/b:ro")
	k.wantInside("hot", "systemctl start redis-server; redis-cli incr n; stat -c %U /var/lib/redis /opt/a",
		"2\nredis\nroot")
	const staysReadOnly = "mountpoint -q /opt/a/b && ! mount -o remount,bind,rw /opt/a/b && ! touch /opt/a/b/file"
	k.inside("hot", staysReadOnly)

	k.inside("hot", "echo kept >/first/file")
	k.vz("set", "hot", "--unbind", "/first")
	k.inside("hot", "! grep -s ' /first ' /proc/[0-9]*/mountinfo")
	k.migrate("hot")
	k.vz("sleep", "hot")
	k.vz("set", "hot", "--volume", "first:/again")
	k.wantInside("hot", "cat /again/file; redis-cli incr n; redis-cli save", "kept\n3\nOK")
	k.inside("hot", staysReadOnly)

	k.mustFail(7, []string{"in use", "redis-server"}, "set", "hot", "--unbind", "/var/lib/redis", "--unbind", "/again")
	k.vz("set", "hot", "--unbind", "/opt/a/b")
	k.migrate("hot")
	k.wantInside("hot", "cat /again/file /proc/sys/kernel/random/boot_id", "kept\n"+boot)
}

// TestRefusedMountChangesNothing has each way in which a container can hold a volume.
func TestRefusedMountChangesNothing(t *testing.T) {
	k := sharedLab(t)
	k.createVolumes("held", "spare", "small")
	before := k.run("holder", "busybox", "--volume", "held:/srv")
	k.inside("holder", "echo kept >/srv/file; mkdir -p /mnt /srv/sub; touch /plain")
	wantUnchanged := func() {
		t.Helper()
		k.wantInside("holder", "cat /srv/file; ! grep ' /new ' /proc/mounts", "kept")
		if now := k.show("holder"); !slices.Equal(now.Mounts, before.Mounts) || now.RAM != before.RAM {
			t.Errorf("it has the mounts %v and the memory limit %d", now.Mounts, now.RAM)
		}
	}

	const holder = " setsid sleep 1000 </dev/null >/dev/null 2>&1 & echo $! >/pid; " +
		"until grep -q sleep /proc/$!/comm; do :; done"
	const endHolder = "kill $(cat /pid); while [ -e /proc/$(cat /pid)/cwd ]; do :; done"
	for _, c := range []struct{ hold, release, word string }{
		{"cd /srv;" + holder, endHolder, "sleep"},
		{"mount --bind /srv/sub /mnt", "umount /mnt", "/mnt"},
		{"mount --bind /srv/sub /sys/class; mount -o remount,bind,ro /sys/class", "umount /sys/class", "/sys/class"},
		{"mount -t tmpfs none /srv/sub", "umount /srv/sub", "mounted on it"},
		{"unshare -m sh -c 'mount --bind /srv /mnt;" + holder + "'", endHolder, "sleep"},
		{"mount --bind /srv /mnt; cd /mnt; umount -l /mnt;" + holder, endHolder, "sleep"},
	} {
		k.inside("holder", c.hold)
		k.mustFail(7, []string{c.word}, "set", "holder", "--unbind", "/srv", "--ram", "77M")
		k.inside("holder", c.release)
		wantUnchanged()
	}
	k.mustFail(7, []string{"not a directory", "without /srv"}, "set", "holder", "--ram", "77M", "--unbind", "/srv",
		"--volume", "spare:/new", "--volume", "held:/plain")
	wantUnchanged()

	k.mustFail(7, []string{"cannot replace"}, "set", "holder", "--unbind", "/srv", "--volume", "spare:/srv")
	k.inside("holder", "mount --bind /etc /mnt")
	k.mustFail(7, []string{"/etc/app"}, "set", "holder", "--volume", "spare:/mnt/app")
	k.inside("holder", "umount /mnt; mount -t tmpfs none /mnt")
	k.mustFail(7, []string{"own mount"}, "set", "holder", "--volume", "spare:/mnt/app")
	k.inside("holder", "umount /mnt")
	wantUnchanged()

	k.vz("set", "holder", "--bind", "/usr/share:/a/b:ro:shared")
	k.inside("holder", "mount -t tmpfs none /a; mkdir /a/b; mount -t tmpfs none /a/b; touch /a/b/own")
	k.mustFail(7, []string{"hides it"}, "set", "holder", "--unbind", "/a/b")
	k.inside("holder", "rm /a/b/own && umount /a/b && umount /a")
	k.vz("set", "holder", "--unbind", "/a/b")

	k.inside("holder", "echo old >/mnt/file; mkdir /large; yes | head -c 40000000 >/large/file")
	k.mustFail(7, []string{"too small"}, "set", "holder", "--volume", "spare:/mnt", "--volume", "small:/large")
	k.inside("holder", "echo new >/mnt/file")
	k.vz("set", "holder", "--volume", "spare:/mnt")
	k.wantInside("holder", "cat /mnt/file", "new")
	k.vz("set", "holder", "--unbind", "/mnt")
	k.inside("holder", "rm /mnt/file") // the volume now has the only copy
	k.vz("set", "holder", "--volume", "spare:/mnt")
	k.wantInside("holder", "cat /mnt/file", "new")

	k.vz("set", "holder", "--bind", "/usr/share:/host:ro:shared")
	k.inside("holder", "mount --bind /host /large; cd /large; umount -l /large;"+holder)
	k.mustFail(7, []string{"sleep"}, "set", "holder", "--unbind", "/host")
	k.inside("holder", endHolder)
	k.vz("set", "holder", "--unbind", "/host")

	k.vz("volume", "resize", "held", "16M")
	k.inside("holder", "! dd if=/dev/zero of=/srv/large bs=1M count=24 && rm /srv/large")
	k.inside("holder", "unshare -m"+holder)
	k.mustFail(7, []string{"sleep", "private"}, "set", "holder", "--volume", "small:/etc/new")
	k.vz("set", "holder", "--unbind", "/srv") // an idle copy does not keep it
	k.run("heir", "busybox", "--volume", "held:/srv", "--host", k.otherHost(before.Host))
	k.wantInside("heir", "cat /srv/file", "kept")
}

func TestMountPointOfAStoppedContainerIsResolved(t *testing.T) {
	k := sharedLab(t)
	k.createVolumes("linked", "engine")
	k.run("linker", "busybox", "--feature", "nesting")
	k.inside("linker", "ln -s /etc /link")
	k.vz("stop", "--force", "linker")
	k.vz("set", "linker", "--volume", "linked:/link/app", "--volume", "engine:/var/lib/docker")
	k.vz("start", "linker")
	k.migrate("linker")
	k.vz("set", "linker", "--unbind", "/etc/app")
	k.vz("set", "linker", "--volume", "linked:/run/app")
	k.mustFail(7, []string{"stop the container"}, "set", "linker", "--unbind", "/var/lib/docker")
}
