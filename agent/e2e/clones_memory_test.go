package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// clonedAnswer is what testdata/cloned.py reports.
type clonedAnswer struct {
	Requests                            int
	Random                              map[string]string
	Internal, External, Owner, Hostname string
}

// family is a container with testdata/cloned.py, and its clones.
type family struct {
	*kit
	original api.Container
	client   string            // a container outside of the family
	seen     map[string]string // values that must not repeat, with where each was seen
}

func (k *kit) startFamily(template string) *family {
	f := &family{kit: k, client: "stranger", seen: map[string]string{}}
	client := k.run(f.client, template, "--ram", "256M", "--cpus", "2", "--wait")
	k.inside(f.client, "echo LoginGraceTime 0 >/etc/ssh/sshd_config.d/wait.conf; systemctl restart ssh")
	k.vz("volume", "create", "warm", "--size", "32M")
	k.removeVolumeAfter("warm")
	f.original = k.run("warm", template, "--ram", "256M", "--cpus", "1", "--host", "host1", "--volume", "warm:/srv",
		"--wait")
	script, err := os.ReadFile("testdata/cloned.py")
	testenv.Must(k.t, err)
	arguments := fmt.Sprintf("import sys; sys.argv[1:] = %q, %q\n", address(f.original), address(client))
	k.startScript("warm", "cloned", arguments+string(script))
	return f
}

func (k *kit) removeVolumeAfter(name string) {
	k.t.Cleanup(func() { _ = k.command(context.Background(), "host1", "volume", "rm", "-y", name).Run() })
}

func (f *family) clone(name string, flags ...string) api.Container {
	f.t.Helper()
	f.removeVolumeAfter(name + "-warm")
	f.destroyAfter(name)
	f.vz(append([]string{"clone", "warm", name, "--memory"}, flags...)...)
	return f.show(name)
}

// ask connects from outside, and checks that the random bytes are new.
func (f *family) ask(c api.Container) (a clonedAnswer) {
	f.t.Helper()
	line := f.inside(f.client, fmt.Sprintf(`bash -c 'cat </dev/tcp/%s/7000'`, address(c)))
	testenv.Must(f.t, json.Unmarshal([]byte(line), &a))
	for library, drawn := range a.Random {
		f.mustBeNew(c.Name+"'s bytes from "+library, drawn)
	}
	return a
}

func (f *family) mustBeNew(what, value string) {
	f.t.Helper()
	if first, repeats := f.seen[value]; repeats || value == "" {
		f.t.Errorf("%s and %s are both %q", first, what, value)
	}
	f.seen[value] = what
}

// checkIdentity checks that a container shares no part of its identity, and that its services are well.
func (f *family) checkIdentity(c api.Container) {
	f.t.Helper()
	own := f.inside(c.Name, `set -e; cat /etc/machine-id /sys/class/net/eth0/address /proc/self/uid_map; hostname -I
		stat -c 'root %d' /; test "$(cat /etc/hostname)" = "$(hostname)"; systemctl is-system-running --quiet
		test "$(tr -d '\t' </proc/sys/net/ipv4/ping_group_range)" != 6553465534
		test -z "$(find /sys/fs/cgroup/ -name '*.service' -uid 65534)"
		systemd-run --wait --quiet echo "logged by $(hostname)"; journalctl --sync
		journalctl -n 20 | grep -q "logged by $(hostname)"`)
	for line := range strings.Lines(own) {
		f.mustBeNew("the identity of "+c.Name, line)
	}
	key := f.inside(f.client, "ssh-keyscan -t ed25519 "+address(c)+" 2>/dev/null | cut -d ' ' -f 3")
	f.mustBeNew("the host key of "+c.Name, key)
}

func (f *family) checkClone(c api.Container, requests int) {
	f.t.Helper()
	got := f.ask(c)
	got.Random = nil
	want := clonedAnswer{Requests: requests, Internal: "x", External: "reset", Owner: "33:34", Hostname: c.Name}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		f.t.Errorf("%s answers %+v, want %+v", c.Name, got, want)
	}
	f.checkIdentity(c)
}

func TestClonesWithMemory(t *testing.T) {
	k := debianLab(t)
	k.buildWorkloads()
	f := k.startFamily(workloads)
	f.ask(f.original)
	f.checkIdentity(f.original)
	k.inside("warm", `printf '#!/bin/sh\nhostname >/srv/script\n' >/etc/vzcluster/after-clone
		chmod +x /etc/vzcluster/after-clone`)
	k.vz("snapshot", "create", "warm", "ready", "--memory")

	for name, host := range map[string]string{"beside": "host1", "elsewhere": "host2"} {
		f.checkClone(f.clone(name, "--snapshot", "ready", "--host", host), 2)
		if got := k.inside(name, "cat /srv/script"); got != name {
			t.Errorf("the script of %s has written %q", name, got)
		}
	}
	if got := f.ask(f.original); got.Requests != 2 || got.External != "data" || got.Hostname != "warm" {
		t.Errorf("the original answers %+v", got)
	}

	k.migrate("elsewhere", "host1") // to the host of the original
	if got := f.ask(k.show("elsewhere")); got.Requests != 3 {
		t.Errorf("after its migration, a clone answers %+v", got)
	}
}

// From Linux 6.11 on, getrandom keeps its state in the process. That differs in a clone only because CRIU leaves out
// droppable pages.
func TestClonesDrawOtherBytesFromGetrandom(t *testing.T) {
	k := sharedLab(t)
	c := k.run("entropy", "busybox")
	k.startProgram(c, testProgram(t, "entropy"))
	k.waitForPort(c, "7")
	k.destroyAfter("entropy-copy")
	k.vz("clone", c.Name, "entropy-copy", "--memory")
	const draw = "nc 127.0.0.1 7 </dev/null"
	if original, copied := k.inside(c.Name, draw), k.inside("entropy-copy", draw); original == copied {
		t.Errorf("both have drawn %q", copied)
	}
}

func TestClonesWithMemoryAreRefusedOrRestarted(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "cloned", 2)
	const template = "python-13"
	k.vz("template", "build", template, "--suite", debian13, "--include", "python3,libgnutls30t64")
	f := k.startFamily(template)

	k.vz("snapshot", "create", "warm", "ready", "--memory")
	for range 2 {
		f.ask(f.original)
		k.vz("snapshot", "switch", "-y", "warm", "ready")
	}
	f.ask(f.original)

	k.startScript("warm", "ledger", `
import sqlite3, time
db = sqlite3.connect("/srv/ledger.db", isolation_level=None)
db.executescript("pragma journal_mode=wal; create table if not exists starts(x); insert into starts values(1)")
open("/run/ledger.ready", "w").close()
time.sleep(999)`)
	k.startScript("warm", "java", `
import mmap, time
library = open("/opt/libjvm.so", "a+b")
library.truncate(4096)
mapped = mmap.mmap(library.fileno(), 4096)
open("/run/java.ready", "w").close()
time.sleep(999)`)
	clone := []string{"clone", "warm", "copy", "--memory"}
	k.vz("project", "create", "other")
	k.mustFail(7, []string{"/srv/ledger.db", "--restart ledger.service"}, clone...)
	k.mustFail(7, []string{"legder"}, append(clone, "--restart", "legder")...)
	k.mustFail(2, []string{"another project"}, append(clone, "--to-project", "other")...)
	clone = append(clone, "--restart", "ledger")
	k.inside("warm", `printf '#!/bin/sh\necho no licence; exit 3\n' >/etc/vzcluster/after-clone
		chmod +x /etc/vzcluster/after-clone`)
	k.mustFail(1, []string{"after-clone", "status 3", "no licence"}, clone...)
	k.inside("warm", `printf '#!/bin/sh\necho Nonsense >>/etc/ssh/sshd_config\n' >/etc/vzcluster/after-clone`)
	k.mustFail(1, []string{"the clone of warm", "ssh.service", "Nonsense"}, clone...)
	k.inside("warm", "rm /etc/vzcluster/after-clone")
	k.waitFor("the end of the failed clone", recoveryTimeout, func() error {
		if all := vzJSON[[]api.Container](k, "ls"); len(all) != 2 || len(k.show("warm").Snapshots) != 1 {
			return fmt.Errorf("there are %d containers, or a temporary snapshot", len(all))
		}
		return nil
	})

	k.vz("suspend", "warm")
	if r := k.try(append(clone, "--count", "2")...); r.code != 0 || !strings.Contains(r.stderr, "java.service (Java)") {
		t.Fatalf("want clones and a warning, got %v", r)
	}
	for _, name := range []string{"copy-1", "copy-2"} {
		f.checkClone(k.show(name), 2)
		k.waitFor("the restart of the database", recoveryTimeout, func() error {
			const count = `python3 -c 'import sqlite3; print(*sqlite3.connect("/srv/ledger.db").execute(
				"select count(*) from starts").fetchone())'`
			if starts := k.inside(name, count); starts != "2" {
				return fmt.Errorf("it has recorded %s starts", starts)
			}
			return nil
		})
	}
	k.vz("restart", "copy-1")
	k.inside("copy-1", `test "$(hostname)" = copy-1`)
}

func TestGuideOfTestsAgainstADatabase(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "jobs", 2)
	const count = `runuser -u postgres -- psql -At -c 'select count(*) from pgbench_history'`
	k.runGuide("testing.md", "--count 10", "--count 3", "vzcluster destroy",
		`for i in 1 2 3; do test "$(vzcluster exec job-$i -- `+count+`)" = 100 || exit; done; vzcluster destroy`)
	if got := k.inside("db", "cd /; "+count); got != "0" {
		t.Errorf("the original has %s transactions", got)
	}
	k.waitFor("the end of the copies", recoveryTimeout, func() error {
		if all := vzJSON[[]api.Container](k, "ls"); len(all) != 1 {
			return fmt.Errorf("there are %d containers", len(all))
		}
		return nil
	})
}

func TestClonesWithMemoryOfSmallSystems(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "shares", 1)
	dir, err := os.MkdirTemp("/var/tmp", "common-") // the machines of a lab share that directory
	testenv.Must(t, errors.Join(err, os.Chmod(dir, 0o777)))
	defer os.RemoveAll(dir)
	k.run("one", "busybox", "--bind", dir+":/common:shared")
	k.inside("one", "echo text >/common/read; mkfifo /common/fifo")
	hold := func(script string) {
		k.inside("one", "setsid sh -c '"+script+"; touch /run/held; exec sleep 999' </dev/null >/dev/null 2>&1 &\n"+
			"until rm /run/held 2>/dev/null; do sleep 0.1; done")
	}
	for name, script := range map[string]string{
		"written": "exec 3>/common/written", "fifo": "exec 3<>/common/fifo",
		"gone": "touch /common/gone; exec 3</common/gone; rm /common/gone",
	} {
		hold(script)
		k.mustFail(7, []string{"/common/" + name}, "clone", "one", "two", "--memory")
		k.vz("restart", "one")
	}

	hold("exec 3</common/read 4>>/common/log")
	if r := k.try("clone", "one", "two", "--memory", "--ip", "none"); !strings.Contains(r.stderr, "fewer addresses") {
		t.Errorf("want a clone and a note, got %v", r)
	}
	k.inside("two", `test "$(hostname)" = two && pidof sleep`)

	k.vz("set", "one", "--ip-add", "auto")
	second, _, _ := strings.Cut(k.show("one").Addresses[1], "/")
	k.waitFor("a server on "+second, recoveryTimeout, func() error {
		if r := k.try("exec", "one", "--", "httpd", "-p", second+":80", "-h", "/common"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	k.inside("one", "mkdir /etc/dropbear; echo secret >/etc/dropbear/dropbear_rsa_host_key")
	job := k.command(t.Context(), "host1", "exec", "one", "--", "tail", "-f", "/common/read")
	output, err := job.StdoutPipe()
	testenv.Must(t, errors.Join(err, job.Start()))
	defer func() { _, _ = job.Process.Kill(), job.Wait() }()
	_, err = output.Read(make([]byte, 1))
	testenv.Must(t, err)
	k.vz("clone", "one", "three", "--memory")
	second, _, _ = strings.Cut(k.show("three").Addresses[1], "/")
	got := k.inside("three", "wget -qO- http://"+second+"/read; ls /etc/dropbear; ps -o args | grep -c '^tail' || true")
	if want := "text\ndropbear_ecdsa_host_key\ndropbear_ed25519_host_key\n0"; got != want {
		t.Errorf("the clone has %q, want %q", got, want)
	}
	k.inside("one", "pidof tail")
}
