package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// remoteUser creates a user and logs it in through a host, from the machine outside the cluster. It returns a function
// that runs a shell script there, in which vz is the client. The script must succeed and print want.
func (k *kit) remoteUser(host, name string, flags ...string) func(script, want string) {
	k.t.Helper()
	k.vz(append([]string{"user", "create", name}, flags...)...)
	r := k.at(host, nil, "user", "token", "create", name)
	_, login, found := strings.Cut(r.stderr, "log in with: vzcluster ")
	if !found {
		k.t.Fatalf("user token create: %v", r)
	}
	dir := "/run/" + name
	prefix := fmt.Sprintf("set -e; unset VZCLUSTER_HOST; mkdir -p %s; cd %[1]s; export VZCLUSTER_CONFIG=%[1]s; "+
		"vz() { %s \"$@\"; }\n", dir, shared.vzcluster)
	run := func(script, want string) {
		k.t.Helper()
		if out, code := k.on(lab.Outside, prefix+script); code != 0 || !strings.Contains(out, want) {
			k.t.Errorf("%s: exit code %d, printed %q, want %q", script, code, out, want)
		}
	}
	run("echo "+strings.TrimSpace(r.stdout)+" | vz "+login, "as "+name)
	return run
}

// TestRemoteCommands sends the commands that stream data through a follower, to a container on a third host.
func TestRemoteCommands(t *testing.T) {
	k := sharedLab(t)
	entry := k.otherHost(k.leader())
	k.run("far", "busybox", "--host", k.otherHost(k.leader(), entry))
	t.Cleanup(func() { _ = k.command(context.Background(), "host1", "user", "rm", "remote").Run() })
	run := k.remoteUser(entry, "remote", "--role", "operator")
	run("head -c 1000000 /dev/urandom > data; vz exec far -- cat < data | cmp - data", "")
	run("vz exec far -- sh -c 'exit 7' || echo code $?", "code 7")
	run("echo 'echo a$((40+2)); exit' | vz enter far", "a42")
	run("vz cp data far:/tmp/data; vz cp far:/tmp/data back; cmp data back", "")
	run(`: > console; { echo 'echo b$((40+2))'; until grep -q b42 console; do sleep 0.1; done; printf '\035'; `+
		`} | vz console far > console`, "attached")
	run("vz top far -o json", "init")
	run("vz vzctl exec far hostname", "far")
	run(
		shared.vzcluster+` logs -f far > log 2>&1 & until grep -q followed log; `+
			`do vz exec far -- sh -c 'echo followed > /proc/1/fd/1'; done; kill $!`, "",
	)
	run("vz recover || true", "works only on a host")
}

// TestAccessRemoteCommands runs the other client commands as the administrator of a project.
func TestAccessRemoteCommands(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "remote", 3)
	k.vz("project", "create", "acme")
	run := k.remoteUser(k.otherHost(k.leader()), "ann", "--role", "admin", "--project", "acme")
	for _, script := range []string{
		"vz template build own --suite busybox", "vz template ls; vz template show own",
		"vz run web --template own --ram 64M --disk 64M --cpus 0.1",
		"vz status; vz ls; vz show web; vz set web --ram 96M",
		"vz exec web true; vz logs web; vz top --once -d 10ms; vz top web -d 10ms; vz df; vz events",
		"vz cp web:/bin bin; vz template import files . -o name; vz template rm files",
		"vz export web > web.yaml; vz diff -f web.yaml; sed s/web/db/ web.yaml | grep -v 'id:\\|ip:' > db.yaml; " +
			"vz apply -f db.yaml",
		"vz snapshot create web one; vz snapshot ls web; vz snapshot rm web one",
		"vz volume create data --size 16M; vz volume ls; vz volume rm -y data; vz network ls; vz operation ls",
		"vz vzlist -a; vz vzctl status web; vz vzctl restart web; vz complete -- show w",
		"vz stop web; vz clone web copy; vz destroy -y copy; vz trash ls; vz start web",
	} {
		run(script, "")
	}
}

// TestAccessFlood measures the memory of an agent under 5,000 unauthenticated connections of each kind.
func TestAccessFlood(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "flood", 3)
	host := k.leader()
	k.run("moved", "busybox", "--host", k.otherHost(host))
	run := k.remoteUser(host, "ann", "--role", "operator")
	var headers strings.Builder
	for i := range 1300 {
		fmt.Fprintf(&headers, "x%x:\n", i)
	}
	const enroll = "POST /v1/enroll HTTP/1.1\r\nHost: h\r\n"
	pid, err := k.lab.AgentPID(host)
	if err != nil {
		t.Fatal(err)
	}
	before := k.memoryKiB(pid, "VmRSS")
	for _, kind := range []floodKind{
		{"unfinished headers", "7443", true, enroll + headers.String()},
		{"unfinished body", "7443", true, enroll + "Content-Length: 900000\r\n\r\n" + strings.Repeat(" ", 15<<10)},
		{name: "silent", port: "7443"},
		{name: "gossip", port: "7946"},
		{"idle", "7443", true, ""},
	} {
		if err := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0); err != nil { // resets VmHWM
			t.Fatal(err)
		}
		conns := k.flood(host, kind, func() { run("vz exec moved echo alive", "alive") })
		grown := k.memoryKiB(pid, "VmHWM") - before
		if t.Logf("%s: the agent grew from %d KiB by at most %d KiB", kind.name, before, grown); grown > 32<<10 {
			t.Errorf("%s: that is more than 32 MiB", kind.name)
		}
		if kind.name == "idle" { // last, because a migration takes memory of its own
			run("vz migrate moved "+host, "")
		}
		for _, c := range conns {
			c.Close()
		}
	}
}

// floodKind says what an unauthenticated peer sends before it stops.
type floodKind struct {
	name, port string
	secure     bool
	text       string
}

// flood opens 5,000 connections to a host from the machine outside the cluster, and calls halfway in the middle.
func (k *kit) flood(host string, kind floodKind, halfway func()) []net.Conn {
	conns := make([]net.Conn, 5000)
	pid, err := k.lab.InitPID(lab.Outside)
	if err != nil {
		k.t.Fatal(err)
	}
	outside, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		k.t.Fatal(err)
	}
	defer outside.Close()
	address := net.JoinHostPort(k.lab.Address(host), kind.port)
	var next atomic.Int32
	var all sync.WaitGroup
	work := func() error {
		err := unix.Setns(int(outside.Fd()), unix.CLONE_NEWNET)
		for i := int(next.Add(1)) - 1; err == nil && i < len(conns); i = int(next.Add(1)) - 1 {
			if i == len(conns)/2 {
				all.Go(halfway)
			}
			if conns[i], err = net.DialTimeout("tcp", address, time.Minute); err == nil && kind.secure {
				c := tls.Client(conns[i],
					&tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.CurveP256}})
				_ = c.SetDeadline(time.Now().Add(time.Minute))
				_, _ = c.Write([]byte(kind.text)) // the agent may have closed the connection already
			}
		}
		return err
	}
	for range 16 {
		all.Go(func() {
			if err := osthread.Run(work); err != nil {
				k.t.Errorf("%s: %v", kind.name, err)
			}
		})
	}
	if all.Wait(); k.t.Failed() && slices.Contains(conns, nil) {
		k.t.FailNow()
	}
	return conns
}

func (k *kit) memoryKiB(pid int, field string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	m := regexp.MustCompile(field + `:\s*(\d+)`).FindSubmatch(status)
	if m == nil {
		k.t.Fatalf("no %s for the agent: %v", field, err)
	}
	n, _ := strconv.Atoi(string(m[1]))
	return n
}
