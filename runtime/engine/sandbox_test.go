package engine_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// serviceFunction defines the shell function "service NAME FLAGS SCRIPT". It runs a script in the namespaces that
// unshare creates for the flags, and leaves a process in them, whose pid is in /NAME.pid.
const serviceFunction = `set -e
	service() {
		mkfifo /$1.ready
		setsid unshare $2 sh -ec "trap 'echo >/$1.ready' EXIT; $3
			echo \$\$ >/$1.pid; echo >/$1.ready; exec sleep 999" </dev/null >/$1.log 2>&1 &
		cat /$1.ready /$1.log /$1.pid
	}
	`

func TestSandboxesAreKept(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(serviceFunction + `mount --make-rshared /; mkdir -p /in/a /in/b /incoming /gone/tmp /private /later
		group=$(ls -d /sys/fs/cgroup/systemd || echo /sys/fs/cgroup)/unit; mkdir $group
		mkdir /pool /part; mount -t tmpfs tmpfs /pool; mkdir /pool/a /pool/b
		for name in a b; do
			service $name '-muin --propagation slave' "hostname $name; ip addr add ::1/128 dev lo; ip link set lo up
				touch /procs; mount -o bind $group/cgroup.procs /procs
				mount -t sysfs -o ro,nosuid,nodev,noexec sysfs /sys; mount -t mqueue mqueue /dev/mqueue
				mount -o bind /gone/tmp /private; mount -o bind /etc /etc; mount -o remount,bind,ro,nodev /etc
				mount -o bind /root /root; mount -o remount,bind,nodev,nosymfollow /root
				mount -o bind /in/$name /incoming; httpd -p 127.0.0.1:80 -h /in/$name
				mount -o bind /pool/$name /part; umount /pool
				echo deleted >/incoming/f; exec 3</incoming/f; rm /incoming/f"
			echo $name >/in/$name/index.html
		done
		service isolated -n true
		rm -r /gone`)
	const describe = `for pid in 1 $(cat /a.pid /b.pid); do
		nsenter -t $pid -m -u -i -n sh -c 'hostname; ls /sys/class/net; wget -qO- 127.0.0.1 2>&1'
		grep -v ' /proc/fs ' /proc/$pid/mountinfo | cut -d ' ' -f 5- | sed 's/:[0-9]*//g; s/ - .*//' | sort
	done
	nsenter -t $(cat /isolated.pid) -n sh -c 'ip -o link show lo | cut -d " " -f 3; ip -o address'
	cat /proc/$(cat /a.pid)/fd/3; grep -o /unit/cgroup.procs /proc/$(cat /a.pid)/mountinfo
	for kind in mnt uts ipc net; do for p in /proc/[0-9]*; do readlink $p/ns/$kind; done | sort -u | wc -l; done`
	want := h.run(describe)

	for range 2 {
		must(t, h.Suspender.Suspend(t.Context(), s))
		must(t, h.Lifecycle.Start(t.Context(), s))
	}
	if got := h.run(describe); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	h.run(`set -ex; a=/proc/$(cat /a.pid)/root
		mount -o bind /in /later; test -e $a/later/a
		touch /dev/mqueue/q; test ! -e $a/dev/mqueue/q`)
}

func TestMountedSocketsStayReachable(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(serviceFunction + `mount --make-rshared /; touch /everywhere
		ln -sf /run/log /dev/log; touch /run/log; syslogd -O /messages; until test -S /run/log; do :; done
		flags='-m --propagation slave'
		service self "$flags" 'mount -o bind /run/log /run/log; mount -o remount,bind,ro,noexec /run/log'
		service masked "$flags" 'mount -o bind /dev/null /run/log'
		mount -o bind /run/log /everywhere
		service jail "$flags" 'mount -t tmpfs tmpfs /run; touch /run/log; mount -o bind /everywhere /run/log'`)
	const describe = `for pid in 1 $(cat /self.pid /masked.pid /jail.pid); do
		grep /log /proc/$pid/mountinfo | cut -d ' ' -f 4- | sed 's/:[0-9]*//g; s/ - .*//' | sort
	done`
	want := h.run(describe)

	for round := range 2 {
		must(t, h.Suspender.Suspend(t.Context(), s))
		must(t, h.Lifecycle.Start(t.Context(), s))
		if got := h.run(describe); got != want {
			t.Fatalf("got\n%s\nwant\n%s", got, want)
		}
		h.run(fmt.Sprintf(`set -e; for name in self jail; do
			nsenter -m -t $(cat /$name.pid) logger $name-%[1]d
			for try in $(seq 300); do grep -q $name-%[1]d /messages && break; usleep 100000; done
			grep $name-%[1]d /messages
		done`, round))
	}
}

func TestChangedLoopbackOfASandboxIsKept(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(serviceFunction + `service one -n 'ip link set lo mtu 1280'
		service two -n 'ip link set lo up; ip addr add 192.0.2.1/32 dev lo; httpd -p 80
			sleep 999 | nc 127.0.0.1 80 & until netstat -tn | grep -q EST; do :; done'`)
	h.wantSameAfterRestores(s, `for name in one two; do
		nsenter -n -t $(cat /$name.pid) sh -c 'ip addr show lo | sed s,qdisc.*,,; netstat -tn | sort'; done`)
}

func TestLostContentsOfSandboxesAreRefused(t *testing.T) {
	h, s := newHost(t)
	must(t, h.Lifecycle.Start(t.Context(), s))
	cases := []struct{ flags, script, want string }{
		{"-im", "mount -t mqueue mqueue /dev/mqueue; touch /dev/mqueue/q; umount /dev/mqueue", "message queue /q"},
		{"-m", "touch /f /g; mount -o bind /f /g; rm /f", "replaced file is mounted on its /g"},
		{"-m", "touch /n; unshare -n mount -o bind /proc/self/ns/net /n", `netns add", is mounted on its /n`},
	}
	for i, c := range cases {
		h.run(fmt.Sprintf("%s service s%d %s '%s'", serviceFunction, i, c.flags, c.script))
	}

	scan, err := h.Migration.Scan(s.ID)
	must(t, err)
	var found []runtime.Obstacle
	for _, p := range scan.Processes {
		found = append(found, p.Obstacles...)
	}
	for _, c := range cases {
		if !strings.Contains(fmt.Sprint(found), c.want) {
			t.Errorf("no obstacle says %q: %v", c.want, found)
		}
	}
	h.run("rm /n") // this unmounts the namespace, on which CRIU would fail first
	if err := h.Suspender.Suspend(t.Context(), s); err == nil || !strings.Contains(err.Error(), "message queue") {
		t.Errorf("the suspend returned %v", err)
	}
}

func TestAChangedFileIsFoundThroughABindOfAService(t *testing.T) {
	h, s := newHost(t)
	data := filepath.Join(h.dir, "data")
	must(t, os.MkdirAll(filepath.Join(data, "db"), 0o755))
	s.Mounts = []runtime.DirMount{{Source: data, Path: "/data"}}
	must(t, h.Lifecycle.Start(t.Context(), s))
	h.run(serviceFunction + "service db -m 'mkdir /state; mount -o bind /data/db /state; exec 3<>/state/f'")
	must(t, h.Suspender.Suspend(t.Context(), s))

	must(t, os.WriteFile(filepath.Join(data, "db/f"), []byte("newer"), 0o644))
	images, err := filepath.Glob(h.cfg.Dir + "/101/*/*/vz-open-files.img")
	if err != nil || len(images) != 1 {
		t.Fatal(images, err)
	}
	err = h.Checkpointer.CheckOpenFiles(t.Context(), s, filepath.Dir(images[0]))
	if changed, _ := errors.AsType[runtime.ChangedFilesError](err); len(changed) != 1 || changed[0] != "/data/db/f" {
		t.Errorf("got %v", err)
	}
}
