package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

// harmless maps the first column of the table "Harmless differences" in docs/migration-compatibility.md to the
// properties of testdata/selfstate.py that the row covers.
var harmless = map[string]string{
	"CPU clocks": `/CPU time goes on$`,
	// The device and inode numbers of regular files belong to the tests of the storage.
	"Kernel identifiers":          `/(inode|link ns/.*|option 1:(57|71)|status FDSize)$`,
	"Measurements of a TCP path":  `connection/option (6:(2|10|21)|0:(14|33)|41:(17|18|24|26|61))$`,
	"Addresses of unix sockets":   `unix connection.*/address$`,
	"Unconnected unix datagrams":  `unconnected datagram socket/peer( groups)?$`,
	"System V IPC history":        `^sysv .*/(cuid|cgid|[acdo]time|[cl]pid)$`,
	"NUMA policy":                 `/memory policy$`,
	"`/proc` of undumpable tasks": `^holder/(environ|personality)$`,
}

func (k *kit) runSelfState(name string, flags ...string) api.Container {
	k.t.Helper()
	k.buildWorkloads()
	c := k.run(name, workloads, append([]string{"--ram", "1G", "--cpus", "2"}, flags...)...)
	k.waitForSystemd(name)
	k.copyProgram(c, "testdata/selfstate.py", "/srv/selfstate.py")
	return c
}

// startSelfState runs testdata/selfstate.py as a service and waits until it has created the file of that name.
func (k *kit) startSelfState(c api.Container, name, args string) {
	k.t.Helper()
	k.inside(c.Name, fmt.Sprintf("systemd-run -q -u selfstate-%s python3 /srv/selfstate.py %s", name, args))
	k.waitFor("selfstate.py "+args+" is ready", recoveryTimeout, func() error {
		if out := k.inside(c.Name, "test -e /srv/self/"+name+" || journalctl -u selfstate-"+name); out != "" {
			return fmt.Errorf("its log: %s", out)
		}
		return nil
	})
}

func (k *kit) askSelfState(c api.Container, order string) (properties map[string]json.RawMessage) {
	k.t.Helper()
	// "finish" waits for two connections in turn, each until its next SYN. That interval doubles with the age of the
	// connection, so a slow machine makes it exceed half a minute.
	out := k.inside(c.Name, "timeout 150 python3 /srv/selfstate.py "+order+" || journalctl -u selfstate-ready")
	if err := json.Unmarshal([]byte(out), &properties); err != nil {
		k.t.Fatalf("selfstate.py %s: %v: %s", order, err, out)
	}
	return properties
}

// TestProcessStateIsKept compares everything that processes can read about themselves before and after each kind of
// checkpoint. Only the documented differences are allowed. sshd, cron, nginx and PostgreSQL run in the same container.
func TestProcessStateIsKept(t *testing.T) {
	document, err := os.ReadFile("../../docs/migration-compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	for row := range harmless {
		if !strings.Contains(string(document), "\n| "+row+" |") {
			t.Errorf("docs/migration-compatibility.md has no row %q", row)
		}
	}
	const lost = `/start time$|` // see "Start times" in that document
	allowed := regexp.MustCompile(lost + strings.Join(slices.Collect(maps.Values(harmless)), "|"))

	k := debianLab(t)
	c := k.runSelfState("selfstate", "--feature", "tun")
	k.startSelfState(c, "firewall", "hold firewall") // only to find the network namespace
	const firewall = `table inet own {
		chain redirects { type nat hook output priority -100; tcp dport 5079 redirect to 5080; }
		chain stateful { type filter hook input priority 0; ct state invalid drop; tcp flags != syn ct state new drop; }
	}`
	if out, code := k.on(c.Host,
		"nsenter -n -t $(pgrep -of 'selfstate.py hold [f]irewall') nft '"+firewall+"'"); code != 0 {
		t.Fatal(out)
	}
	checkPending := k.startPending(c)
	k.startSelfState(c, "ready", "serve")
	before := k.askSelfState(c, "record")
	for _, property := range []string{
		"main udp4 member/membership in 232.1.2.3", "main udp6 member/membership in ff35::8",
	} {
		if before[property] == nil {
			t.Errorf("the record lacks %q", property)
		}
	}
	const sendUnread = "bash -c 'for i in {1..100}; do echo >/dev/udp/127.0.0.1/5014; done'"
	checkDropped := func(dropped int) { // a few IPv6 packets of the kernel on the TUN devices count too
		if dropped < 100 || dropped >= 200 {
			t.Errorf("%d datagrams are reported as dropped, but about 100 were unread", dropped)
		}
	}
	for _, event := range []struct {
		name string
		do   func()
	}{
		{"a live migration", func() {
			k.inside(c.Name, sendUnread)
			checkDropped(int(k.migrate(c.Name).DroppedDatagrams))
		}},
		{"a post-copy migration", func() { k.migrate(c.Name, "--mode", "post-copy") }},
		{"suspend and resume", func() {
			k.inside(c.Name, sendUnread)
			r, dropped := k.try("suspend", c.Name), 0
			_, count, _ := strings.Cut(r.stderr, "dropped ")
			if _, err := fmt.Sscanf(count, "%d of the datagrams", &dropped); r.code != 0 || err != nil {
				t.Errorf("suspend: %v", r)
			}
			checkDropped(dropped)
			k.vz("resume", c.Name)
		}},
		{"a memory snapshot", func() { k.vz("snapshot", "create", c.Name, "s", "--memory") }},
		{"the return to the snapshot", func() { k.vz("snapshot", "restore", c.Name, "s", "-y") }},
	} {
		event.do()
		after := k.askSelfState(c, "record")
		both := maps.Clone(before)
		maps.Copy(both, after)
		for _, property := range slices.Sorted(maps.Keys(both)) {
			if string(before[property]) != string(after[property]) && !allowed.MatchString(property) {
				t.Errorf("%s has changed %s from %s to %s", event.name, property, before[property], after[property])
			}
		}
		if t.Failed() {
			return
		}
	}

	checkPending()
	got := k.askSelfState(c, "finish")
	for what, want := range map[string]string{
		"semaphores": `[1, 1, 4]`, // SEM_UNDO has reverted two of the holder's three operations
		"mutexes":    `["EOWNERDEAD", "EOWNERDEAD"]`,
		"events":     `["armed", "edge"]`,
		"client":     `{"data": "b'for the client'", "owner of the listener": [1200, 1201]}`,
		"server": `{"datagram pair, other end": ["b'one'", "b'two'", "'EAGAIN'"], "events": 1, ` +
			`"unix connection for packets": ["b'first'", "b'second'", "b''"], ` +
			`"unix connection from client": ["b'for the server'", "'EAGAIN'", "'EAGAIN'"], ` +
			`"unix connection from ended client": ["b'last words'", "b''", "b''"]}`,
	} {
		if string(got[what]) != want {
			t.Errorf("%s: got %s, want %s", what, got[what], want)
		}
	}
	checkInFlight(t, got["in_flight"])
	// These commands use restored connections: D-Bus, nginx's channels to its workers, and the journal's streams.
	k.inside(c.Name,
		"busctl --timeout=20 status org.freedesktop.systemd1 && systemctl restart systemd-journald nginx && "+
			"runuser -u postgres -- psql -c 'select 1'")
	k.waitForSystemd(c.Name)
}

// checkInFlight checks what became of the data and errors that were pending on sockets.
func checkInFlight(t *testing.T, report json.RawMessage) {
	want := map[string]string{"unix reset": `["", "ECONNRESET"]`, "descriptor": `"content"`}
	const answer, request = `["the answer", "end"]`, `["request", "end"]`
	for name, result := range map[string]string{
		"closed": answer, "shut down": answer, "unsent": answer, "corked": `["corked", "end"]`,
		"unaccepted": request, "abandoned": request, "half-open": request, "connecting": request, "redirected": request,
		"reset": `["part", "ECONNRESET", 0]`, "reset after FIN": `["part", "end", 32]`, "refused": `"ECONNREFUSED"`,
		"datagrams": `"EAGAIN"`,
	} {
		want[name+" 4"], want[name+" 6"] = result, result
	}
	var got map[string]json.RawMessage
	if err := json.Unmarshal(report, &got); err != nil {
		t.Fatal(err)
	}
	for name, result := range want {
		if string(got[name]) != result {
			t.Errorf("in flight, %s: got %s, want %s", name, got[name], result)
		}
	}
}

// State that no checkpoint can keep is refused by the preflight, and by a suspend, which checks the frozen container.
func TestProcessStateIsRefused(t *testing.T) {
	runAlone(t) // its key belongs to a host UID that containers of other labs use too, and would block their migrations
	k := debianLab(t)
	c := k.runSelfState("refusedstate", "--feature", "nesting") // it permits keyrings
	k.inside(c.Name, "systemctl stop postgresql nginx redis-server")
	refusals := map[string]string{
		"landlock": "Landlock", "key": "kernel keyring", "md5": "TCP-MD5", "datagram": "sender address",
		"socket": "a socket that was sent", "sentlease": "a leased file that was sent",
		"mapping": "only through a memory mapping",
		"lease":   "write lease", "creator": "creator of the System V",
		"owner":      "socket owners",
		"unixurgent": "urgent data on a unix",
		"urgent":     "TCP connection with urgent data", "zerocopy": "MSG_ZEROCOPY", "errorqueue": "error queue",
		"corked":    "part of a datagram",
		"unixreset": "unix connection that was reset",
		"inotify":   "does not read its inotify", "poll": "AIO poll", "dnotify": "F_NOTIFY",
	}
	for kind := range refusals {
		k.startSelfState(c, kind, "hold "+kind)
	}
	nft := func(commands string) {
		t.Helper()
		if out, code := k.on(c.Host,
			"nsenter -n -t $(pgrep -of 'selfstate.py hold [o]wner') nft '"+commands+"'"); code != 0 {
			t.Fatal(out)
		}
	}
	nft("add table inet t; add chain inet t c; add rule inet t c meta skuid 7 counter")
	r := k.try("migrate", c.Name, "--check-only")
	for kind, words := range refusals {
		if r.code != 7 || !strings.Contains(r.stdout+r.stderr, words) {
			t.Errorf("%s: the preflight does not say %q: %v", kind, words, r)
		}
	}
	nft("delete table inet t")
	stop := func(kinds ...string) {
		k.inside(c.Name, "systemctl stop selfstate-"+strings.Join(kinds, " selfstate-"))
	}
	stop(slices.DeleteFunc(slices.Collect(maps.Keys(refusals)),
		func(kind string) bool { return kind == "landlock" })...)
	k.inside(c.Name, "ipcrm -S 7003")
	if r := k.try("suspend", c.Name); r.code == 0 || !strings.Contains(r.stderr, "Landlock") {
		t.Errorf("suspend: %v", r)
	}
	stop("landlock")

	// Services keep separate session keyrings, and the threads of a service keep a common one.
	k.startSelfState(c, "a", "keyrings a")
	k.startSelfState(c, "b", "keyrings b")
	// The kernel removes the key in the background.
	k.waitFor("nothing is refused any more", recoveryTimeout, func() error {
		if r := k.try("migrate", c.Name, "--check-only"); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	k.migrate(c.Name)
	k.inside(c.Name, "systemctl kill -s USR1 selfstate-a selfstate-b")
	k.waitFor("each service has a keyring of its own", recoveryTimeout, func() error {
		const count = `cat /srv/self/keyring-* >/tmp/k; ` +
			`echo $(wc -l </tmp/k) $(sort -u /tmp/k | wc -l) $(cut -d' ' -f2 /tmp/k | sort -u | wc -l)`
		if got := k.inside(c.Name, count); got != "4 2 2" {
			return fmt.Errorf("threads, pairs of process and keyring, and keyrings: %s", got)
		}
		return nil
	})
}
