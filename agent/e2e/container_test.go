package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestContainerLifecycle(t *testing.T) {
	k := sharedLab(t)
	k.ensureTemplate("busybox")
	k.destroyAfter("life")
	c := vzJSON[api.Container](k, "create", "life", "--template", "busybox", "--ram", "64M", "--cpus", "0.1", "--label",
		"tier=web")
	if c.State != cluster.Stopped && c.State != cluster.Pending || c.Labels["tier"] != "web" || c.ID < 101 {
		t.Fatalf("it was created as %+v", c)
	}
	if n := k.copies(c.ID); len(n) != 0 {
		t.Fatalf("the container runs on %v without having been started", n)
	}
	for _, step := range []struct {
		command string
		state   cluster.ContainerState
		copies  int
	}{
		{"start", cluster.Running, 1},
		{"stop", cluster.Stopped, 0},
		{"start", cluster.Running, 1},
		{"restart", cluster.Running, 1},
	} {
		k.vz(step.command, "life")
		if now := k.show(strconv.Itoa(c.ID)); now.State != step.state || now.Host != c.Host {
			t.Fatalf("after %s it is %s on %s", step.command, now.State, now.Host)
		}
		if n := k.copies(c.ID); len(n) != step.copies {
			t.Fatalf("after %s it runs on %v", step.command, n)
		}
	}
	if names := k.vz("ls", "-o", "name"); !strings.Contains(names, "life\n") {
		t.Errorf("ls shows %q", names)
	}
	if r := k.try("destroy", "life"); r.code != 2 || k.show("life").State != cluster.Running {
		t.Errorf("destroy without -y and terminal: %v", r)
	}
	k.vz("destroy", "-y", "--now", "life")
	k.mustFail(3, []string{"life"}, "show", "life")
	k.waitForCleanup(c.Host, c.ID)
	if err := k.checkReservations(); err != nil {
		t.Error(err)
	}
}

func TestRestartKeepsOnlyTheDisk(t *testing.T) {
	k := sharedLab(t)
	c := k.run("anew", "busybox")
	k.inside("anew", "echo kept > /root/file; echo lost > /run/file")
	before := k.initPIDs(c.Host, c.ID)
	k.vz("restart", "anew")
	after := k.initPIDs(c.Host, c.ID)
	if len(before) != 1 || len(after) != 1 || before[0] == after[0] {
		t.Errorf("PID 1 was %v and is %v", before, after)
	}
	if got := k.inside("anew", "cat /root/file; cat /run/file 2>/dev/null || true"); got != "kept" {
		t.Errorf("its files are %q", got)
	}
}

// TestFeatures switches features on and off, and migrates the container with them.
func TestFeatures(t *testing.T) {
	k := sharedLab(t)
	k.run("extra", "busybox")
	const all = "unshare -Urpf --mount-proc true 2>/dev/null && echo nesting; for d in fuse net/tun; do (: " +
		"< /dev/$d) 2>/dev/null && echo $d; done; true"
	if got := k.inside("extra", all); got != "" {
		t.Errorf("by default it has %q", got)
	}
	k.vz("set", "extra", "--feature", "nesting", "--feature", "fuse", "--feature", "tun")
	k.vz("restart", "extra")
	if got := k.inside("extra", all); got != "nesting\nfuse\nnet/tun" {
		t.Errorf("with all features it has %q", got)
	}
	k.migrate("extra")
	if got := k.inside("extra", all); got != "nesting\nfuse\nnet/tun" {
		t.Errorf("after a migration it has %q", got)
	}
	for _, c := range []struct{ nesting, tun, want string }{
		{"nesting", "tun=off", "nesting\nfuse\nnet/tun"},
		{"nesting=off", "tun", "fuse\nnet/tun"},
	} {
		k.vz("set", "extra", "--feature", c.nesting, "--feature", c.tun)
		k.vz("restart", "extra")
		if got := k.inside("extra", all); got != c.want {
			t.Errorf("with %s and %s it has %q", c.nesting, c.tun, got)
		}
	}
	k.mustFail(2, []string{"NFS", "--bind"}, "set", "extra", "--feature", "nfs")
	k.vz("set", "extra", "--feature", "nesting=off", "--feature", "fuse=off", "--feature", "tun=off")
	k.vz("restart", "extra")
	if got := k.inside("extra", all); got != "" {
		t.Errorf("without features it has %q", got)
	}
	k.vz("set", "extra", "--hostname", "other")
	if got := k.inside("extra", "hostname; cat /etc/hostname; grep -c other /etc/hosts"); got != "other\nother\n1" {
		t.Errorf("with another name it has %q", got)
	}
	k.checkActionScripts("extra")
	k.checkHostMounts("extra")
}

// checkActionScripts checks that action scripts run at start and stop, and that a failing one prevents the start.
func (k *kit) checkActionScripts(name string) {
	t, host := k.t, k.show(name).Host
	t.Helper()
	script := func(when, text string, more ...string) {
		t.Helper()
		if r := k.at("host2", strings.NewReader(text),
			append([]string{"script", "set", name, when, "-"}, more...)...); r.code != 0 {
			t.Fatal(r)
		}
	}
	script("mount", "echo $VE_NAME > $VE_ROOT/root/mounted")
	script("start", "#!/bin/sh\necho $VEID > /root/started")
	script("stop", "echo stopped > /root/stopped")
	script("umount", "cat $VE_ROOT/root/stopped > /run/of-$VE_NAME; echo $VE_ACTION >> /run/of-$VE_NAME")
	k.vz("restart", name)
	if got := k.inside(name, "cat /root/mounted /root/started"); got != name+"\n"+strconv.Itoa(k.show(name).ID) {
		t.Errorf("its scripts have left %q inside", got)
	}
	if got, _ := k.on(host, "cat /run/of-"+name); got != "stopped\numount" {
		t.Errorf("its scripts have left %q on its host", got)
	}
	k.checkMigrationScripts(name, script)
	k.migrate(name, "--mode", cluster.ModeNearLive)
	if got := k.inside(name, "cd /root; ls mounted started stopped 2>&1 || true"); got != "mounted\nstarted\nstopped" {
		t.Errorf("the scripts of a migration that stops and starts it have left %q", got)
	}
	script("premount", "echo not today; exit 3")
	k.vz("migrate", name, "--offline")
	k.waitFor("the container reports why it did not start on the target", recoveryTimeout, func() error {
		if c := k.show(name); c.State != cluster.Failed || !strings.Contains(c.Detail, "not today") {
			return fmt.Errorf("the state is %s: %s", c.State, c.Detail)
		}
		return nil
	})
	k.vz("stop", name)
	k.mustFail(1, []string{"premount", "exit code 3", "not today"}, "start", name)
	script("premount", "sleep 60", "--timeout", "1s")
	k.mustFail(1, []string{"premount", "killed after 1s"}, "start", name)
	for _, when := range []string{"premount", "mount", "start", "stop", "umount"} {
		k.vz("script", "rm", name, when)
	}
	k.vz("start", name)
}

// checkMigrationScripts checks that a live migration runs only the migration scripts, and that a failing premigrate
// script prevents it.
func (k *kit) checkMigrationScripts(name string, script func(when, text string, more ...string)) {
	t, from := k.t, k.show(name).Host
	t.Helper()
	const traces = "cd /root; ls mounted started stopped 2>/dev/null || true"
	k.inside(name, "cd /root; rm -f mounted started stopped")
	k.on(from, "rm /run/of-"+name)
	script("premigrate", "echo busy; exit 4")
	k.mustFail(7, []string{"premigrate", "exit code 4", "busy"}, "migrate", name)
	script("premigrate", "echo $VE_HOST $VE_ACTION > /run/left-$VE_NAME")
	script("postmigrate", "echo $VE_HOST $VE_ACTION > /run/came-$VE_NAME")
	to := k.migrate(name).To
	if got, _ := k.on(from, "cat /run/left-"+name+"; ls /run/of-"+name+" 2>/dev/null"); got != from+" premigrate" {
		t.Errorf("the source has %q", got)
	}
	k.waitFor("the postmigrate script runs on the target", recoveryTimeout, func() error {
		if got, _ := k.on(to, "cat /run/came-"+name); got != to+" postmigrate" {
			return errors.New(got)
		}
		return nil
	})
	if got := k.inside(name, traces); got != "" {
		t.Errorf("a live migration ran the scripts that create %q", got)
	}
	k.vz("script", "rm", name, "premigrate")
	k.vz("script", "rm", name, "postmigrate")
}

// checkHostMounts reads the files of a container and of its snapshot from the host. A start must remove those mounts.
func (k *kit) checkHostMounts(name string) {
	t, host := k.t, k.show(name).Host
	t.Helper()
	k.inside(name, "echo one > /root/file")
	k.vz("snapshot", "create", name, "one")
	k.inside(name, "echo two > /root/file")
	k.mustFail(1, []string{"while it is running"}, "mount", name)
	k.vz("stop", name)
	old := strings.TrimSpace(k.vz("snapshot", "mount", name, "one"))
	now := strings.TrimSpace(k.vz("mount", name))
	if got, _ := k.on(host,
		"cat "+old+"/root/file "+now+"/root/file; stat -c %u "+now+"/root/file; echo three > "+now+"/root/file"); got !=
		"one\ntwo\n0" {
		t.Errorf("the host reads %q", got)
	}
	if all := vzJSON[[]api.Disk](k, "df", name); len(all) != 1 || all[0].Layer == 0 || all[0].Snapshots == 0 {
		t.Errorf("df reports %+v", all)
	}
	k.killAgent(host)
	k.waitFor("the container starts", recoveryTimeout, func() error {
		if r := k.try("start", name); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	if got := k.inside(name, "cat /root/file"); got != "three" {
		t.Errorf("started again it has %q", got)
	}
	k.vz("snapshot", "rm", name, "one")
	if got, _ := k.on(host, "grep -c /shown/ /proc/self/mountinfo"); got != "0" {
		t.Errorf("%s mounts are left over", got)
	}
}

func TestExec(t *testing.T) {
	k := sharedLab(t)
	c := k.run("exec", "busybox")
	t.Run("exit code", func(t *testing.T) {
		if r := k.try("exec", "exec", "--", "sh", "-c", "echo out; echo err >&2; exit 42"); r.code != 42 ||
			r.stdout != "out\n" || r.stderr != "err\n" {
			t.Error(r)
		}
	})
	t.Run("stdin", func(t *testing.T) {
		text := strings.Repeat("0123456789abcdef\n", 1<<16) // larger than any buffer on the way
		if r := k.at("host2", strings.NewReader(text), "exec", "exec", "cat"); r.code != 0 || r.stdout != text {
			t.Errorf("sent %d bytes and received %d, exit code %d, %s", len(text), len(r.stdout), r.code, r.stderr)
		}
	})
	t.Run("terminal", func(t *testing.T) {
		r := k.at("host3", strings.NewReader("tty; exit 3\n"), "exec", "-t", "exec", "sh")
		if r.code != 3 || !strings.Contains(r.stdout, "/dev/pts/") && !strings.Contains(r.stdout, "/dev/console") {
			t.Error(r)
		}
		if r := k.try("exec", "exec", "tty"); strings.TrimSpace(r.stdout) != "not a tty" {
			t.Errorf("without -t: %v", r)
		}
	})
	t.Run("environment", func(t *testing.T) {
		if r := k.try("exec", "-e", "GREETING=hello", "exec", "sh", "-c", "echo $GREETING"); r.stdout != "hello\n" {
			t.Error(r)
		}
	})
	t.Run("user and directory", func(t *testing.T) {
		k.inside("exec", "echo 'www:x:33:33::/tmp:/bin/sh' >> /etc/passwd; mkdir -p /srv")
		if r := k.try("exec", "-u", "www", "exec", "sh", "-c",
			"id -u; pwd; echo $HOME"); r.stdout != "33\n/tmp\n/tmp\n" {
			t.Error(r)
		}
		if r := k.try("exec", "-w", "/srv", "exec", "pwd"); r.stdout != "/srv\n" {
			t.Error(r)
		}
		k.mustFail(1, []string{"no user \"nobody-there\""}, "exec", "-u", "nobody-there", "exec", "true")
	})
	t.Run("signal", func(t *testing.T) {
		cmd := k.command(t.Context(), "host2", "exec", "exec", "sh", "-c",
			"trap 'exit 7' TERM; echo ready; while :; do sleep 0.1; done")
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err == nil {
			_, err = io.ReadAtLeast(out, make([]byte, 6), 6)
		}
		if err == nil {
			err = cmd.Process.Signal(syscall.SIGTERM)
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 7 {
			t.Errorf("the command exited with %v", err)
		}
	})
	t.Run("local script", func(t *testing.T) {
		r := k.at("host2", strings.NewReader("hostname; echo $1; exit 6\n"), "runscript", "exec", "-", "--quick")
		if r.code != 6 || r.stdout != "exec\n--quick\n" {
			t.Error(r)
		}
	})
	t.Run("owner of a pid", func(t *testing.T) {
		all := pidsOf(k.initPIDs(c.Host, c.ID)[0])
		r := k.at(c.Host, nil, "pid", all[len(all)-2], "-o", "json")
		var w api.ProcessOwner
		if err := json.Unmarshal([]byte(r.stdout), &w); err != nil || w.Container != c.ID || w.Name != "exec" ||
			w.Host != c.Host || w.Process.Inside != 1 {
			t.Errorf("pid lookup of init %v: %v (%v)", all, r, err)
		}
		k.checkFailure(k.at(c.Host, nil, "pid", "1"), 3, []string{"does not belong to a container"}, "pid 1")
	})
	t.Run("no such program", func(t *testing.T) {
		if r := k.try("exec", "exec", "/no/such/program"); r.code == 0 || r.stderr == "" {
			t.Error(r)
		}
	})
	t.Run("stopped container", func(t *testing.T) {
		k.vz("stop", "exec")
		k.mustFail(1, []string{"is not running", "vzcluster start"}, "exec", "exec", "true")
	})
}

// cgroupValue reads a file of a container's cgroup on its host, by its v1 or its v2 name.
func (k *kit) cgroupValue(c api.Container, v1, v2 string) string {
	k.t.Helper()
	for _, dir := range k.cgroups(c.Host, c.ID) {
		for _, name := range []string{v1, v2} {
			if b, err := os.ReadFile(filepath.Join(dir, name)); err == nil {
				return strings.TrimSpace(string(b))
			}
		}
	}
	k.t.Fatalf("%s has neither %s nor %s for container %d", c.Host, v1, v2, c.ID)
	return ""
}

func TestLimitsAreInTheKernel(t *testing.T) {
	k := sharedLab(t)
	c := k.run("limits", "busybox", "--ram", "96M", "--cpus", "0.25")
	check := func(c api.Container, ram, quota string) {
		t.Helper()
		if got := k.cgroupValue(c, "memory.limit_in_bytes", "memory.max"); got != ram {
			t.Errorf("memory on %s: want %s, got %s", c.Host, ram, got)
		}
		if got := k.cgroupValue(c, "cpu.cfs_quota_us", "cpu.max"); strings.Fields(got)[0] != quota {
			t.Errorf("quota on %s: want %s, got %s", c.Host, quota, got)
		}
	}
	check(c, fmt.Sprint(96<<20), "25000")
	k.vz("set", "limits", "--ram", "80M", "--cpus", "0.5", "--hostname", "other")
	check(c, fmt.Sprint(80<<20), "50000")
	if r := k.host(c.Host).Reserved; r.RAM < 80<<20 || k.checkReservations() != nil {
		t.Errorf("%s has %v reserved: %v", c.Host, r, k.checkReservations())
	}
	k.setManyLimits(c)
	k.migrate("limits")
	check(k.show("limits"), fmt.Sprint(80<<20), "50000")
	k.checkManyLimits(k.show("limits"))
	if r := k.try("exec", "limits", "--", "sh", "-c",
		"x=$(yes | head -c 200000000); echo survived"); strings.Contains(r.stdout, "survived") {
		t.Errorf("200 MB fitted into 80M: %v", r)
	}
	k.vz("set", "limits", "--net-out", "100K")
	// Each pings once a second.
	k.inside("limits", "for i in 1 2 3 4; do ping -s 60000 10.77.0.1 >/dev/null 2>&1 & done")
	for _, met := range []string{"a process was killed", "raise --net-out"} {
		k.waitFor("an event reports: "+met, recoveryTimeout, func() error {
			if out := k.vz("events", "limits"); !strings.Contains(out, met) {
				return fmt.Errorf("events are %q", out)
			}
			return nil
		})
	}
	if got := k.vz("ubc", "limits"); !strings.Contains(got, "numproc") || !strings.Contains(got, "physpages") {
		t.Errorf("beancounters are %q", got)
	}
	if got := k.show("limits").State; got != cluster.Running {
		t.Errorf("the container is %s after one of its processes exceeded the memory limit", got)
	}
}

// setManyLimits changes several limits of a running container, and checks that a refused change has no effect.
func (k *kit) setManyLimits(c api.Container) {
	k.t.Helper()
	for _, flags := range [][]string{
		{"--pids", "40"},
		{"--cpu-mask", "0"},
		{"--cpu-mask", "none", "--cpu-count", "1"},
		{"--ram-soft", "64M"},
		{"--read-rate", "10M", "--write-iops", "500"},
		{"--net-in", "50mbit", "--net-out", "5M"},
	} {
		k.vz(append([]string{"set", c.Name}, flags...)...)
	}
	k.checkManyLimits(c)
	before := k.show(c.Name).Limits
	k.mustFail(7, []string{"has CPUs", "nothing was changed"}, "set", c.Name, "--pids", "50", "--cpu-count", "0",
		"--cpu-mask", "4000")
	k.mustFail(2, []string{"invalid CPU mask"}, "set", c.Name, "--pids", "50", "--cpu-count", "0", "--cpu-mask", "4-")
	if got := k.show(c.Name).Limits; got != before {
		k.t.Errorf("refused limits have changed %+v into %+v", before, got)
	}
	k.checkManyLimits(c)
}

func (k *kit) checkManyLimits(c api.Container) {
	k.t.Helper()
	if got := k.cgroupValue(c, "pids.max", "pids.max"); got != "40" {
		k.t.Errorf("pids on %s: %s", c.Host, got)
	}
	ignored := strings.Contains(k.try("doctor").stdout, "ignores its soft limits")
	if got := k.cgroupValue(c, "memory.soft_limit_in_bytes", "memory.high"); ignored != (got != fmt.Sprint(64<<20)) {
		k.t.Errorf("soft limit on %s: %s; doctor reports it as ignored: %t", c.Host, got, ignored)
	}
	if got := k.cgroupValue(c, "cpuset.cpus", "cpuset.cpus"); len(got) != 1 {
		k.t.Errorf("CPUs on %s: %s", c.Host, got)
	}
	if got := k.cgroupValue(c, "blkio.throttle.read_bps_device", "io.max"); !strings.Contains(got, "10485760") {
		k.t.Errorf("read rate on %s: %s", c.Host, got)
	}
	if out, _ := k.on(c.Host, fmt.Sprintf("tc qdisc show dev vz%d", c.ID)); !strings.Contains(out, "tbf") {
		k.t.Errorf("network rate on %s: %s", c.Host, out)
	}
	if out, _ := k.on(c.Host, fmt.Sprintf("nft list chain bridge vzcluster vz%d-sent", c.ID)); !strings.Contains(out,
		"limit rate over 5 mbytes/second") {
		k.t.Errorf("network rate from it on %s: %s", c.Host, out)
	}
	if got := k.inside(c.Name,
		"awk '/^MemTotal/ {print $2}' /proc/meminfo; nproc; grep -c ^processor /proc/cpuinfo"); got != "81920\n1\n1" {
		k.t.Errorf("memory and CPUs inside on %s: %q", c.Host, got)
	}
}

func TestSetIsAllOrNothing(t *testing.T) {
	k := sharedLab(t)
	k.run("set", "busybox")
	before := k.show("set")
	k.mustFail(4, nil, "set", "set", "--hostname", "changed", "--ram", "500G")
	if after := k.show("set"); after.Hostname != before.Hostname || after.Limits != before.Limits {
		t.Errorf("a refused change has changed %+v into %+v", before, after)
	}
}

func TestContainersReachEachOtherByName(t *testing.T) {
	k := sharedLab(t)
	a := k.run("alpha", "busybox", "--host", "host1")
	b := k.run("beta", "busybox", "--host", "host2")
	if got := k.inside("alpha", "nslookup beta 2>&1"); !strings.Contains(got, address(b)) {
		t.Errorf("alpha resolves beta as %q, not %s", got, address(b))
	}
	k.inside("alpha", "ping -c 1 -W 2 beta")
	for _, c := range []api.Container{a, b} {
		if out, code := k.on(lab.Outside, "busybox ping -c 1 -W 2 "+address(c)); code != 0 {
			t.Errorf("outside does not reach %s: %s", c.Name, out)
		}
	}
	k.migrate("beta", "host3")
	k.inside("alpha", "ping -c 1 -W 2 beta")
	if out, code := k.on(lab.Outside, "busybox ping -c 1 -W 2 "+address(b)); code != 0 {
		t.Errorf("outside does not reach beta after its migration: %s", out)
	}
	if got, want := k.inside("beta", "cat /sys/class/net/eth0/address"), b.MAC; got != want {
		t.Errorf("after the migration beta's MAC is %s, not %s", got, want)
	}
}

func TestRequestedAddress(t *testing.T) {
	k := sharedLab(t)
	c := k.run("wanted", "busybox", "--ip", "10.77.200.7")
	if address(c) != "10.77.200.7" {
		t.Errorf("it got %v", c.Addresses)
	}
	if got := k.inside("wanted", "ip -4 addr show eth0"); !strings.Contains(got, "10.77.200.7/16") {
		t.Errorf("inside it is %s", got)
	}
	if net.ParseIP(address(k.run("automatic", "busybox"))).Equal(net.ParseIP("10.77.200.7")) {
		t.Error("the address was given out twice")
	}
}
