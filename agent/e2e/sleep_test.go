package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// sleeper is a container that runs the program echo, now and after each boot.
type sleeper struct {
	*kit
	name string
	id   int
	ip   string
}

func (k *kit) runSleeper(name string, flags ...string) sleeper {
	k.t.Helper()
	c := k.run(name, "busybox", flags...)
	k.vz("cp", testProgram(k.t, "echo"), name+":/echo")
	k.inside(name, "echo 'setsid /echo </dev/null >/dev/null 2>&1 &' | tee -a /etc/rc | sh; sync; "+
		"until netstat -ltn | grep -q ':7 '; do sleep 0.1; done")
	s := sleeper{k, name, c.ID, address(c)}
	s.mark()
	return s
}

// mark starts a process that no boot starts.
func (s sleeper) mark() { s.inside(s.name, "httpd -p 127.0.0.1:99") }

// checkNotBooted fails unless the container still has the process of mark.
func (s sleeper) checkNotBooted() {
	s.t.Helper()
	if r := s.try("exec", s.name, "--", "pidof", "httpd"); r.code != 0 {
		s.t.Fatalf("%s has lost its processes: %v, %q", s.name, r, s.show(s.name).Detail)
	}
}

// sleep puts the container to sleep, as soon as its last connection has closed.
func (s sleeper) sleep() api.Container {
	s.t.Helper()
	s.waitFor(s.name+" falls asleep", recoveryTimeout, func() error {
		if r := s.try("sleep", s.name); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	return s.awaitState(s.name, cluster.Sleeping)
}

// echo exchanges a line with the program echo from the machine outside. It sends a datagram only once. For TCP, it
// returns how many segments were sent again.
func (k *kit) echo(proto, address string, timeout time.Duration) (retransmitted uint32, err error) {
	pid, err := k.lab.InitPID(lab.Outside)
	var c net.Conn
	if err == nil {
		err = network.InNamespace(pid, func() (err error) {
			c, err = net.DialTimeout(proto, address, timeout)
			return err
		})
	}
	if err != nil {
		return 0, err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout))
	line := append(bytes.Repeat([]byte("x"), 3000), '\n') // three fragments
	if strings.HasSuffix(address, "]:7007") {             // only the sender may divide them again for the overlay
		line = line[2000:]
	}
	if _, err := c.Write(line); err != nil {
		return 0, err
	}
	answer, err := bufio.NewReader(c).ReadBytes('\n')
	if err == nil && proto == "udp" && !bytes.Equal(answer, line) {
		err = fmt.Errorf("the answer has %d bytes", len(answer))
	}
	if tcp, ok := c.(*net.TCPConn); ok && err == nil {
		raw, _ := tcp.SyscallConn()
		_ = raw.Control(func(fd uintptr) {
			info, _ := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			retransmitted = info.Total_retrans
		})
		_ = tcp.CloseWrite()
		_, err = io.Copy(io.Discard, c)
	}
	return retransmitted, err
}

// answer fails unless one request to an address gets its answer.
func (s sleeper) answer(proto, address string) (retransmitted uint32) {
	s.t.Helper()
	retransmitted, err := s.echo(proto, address, 2*recoveryTimeout)
	if err != nil {
		s.t.Fatalf("%s to %s of %s: %v", proto, address, s.name, err)
	}
	return retransmitted
}

// checkWakes puts the container to sleep, and wakes it through a port of an address with TCP and with UDP.
func (s sleeper) checkWakes(ip, port string) {
	s.t.Helper()
	for _, proto := range []string{"udp", "tcp"} {
		// On a busy machine, a wake may take longer than a client waits before it repeats its SYN.
		s.waitFor("a wake without a retransmission", 2*recoveryTimeout, func() error {
			before := s.sleep().Sleep.Wakes
			n := s.answer(proto, net.JoinHostPort(ip, port))
			s.checkWoke(before+1, proto+"/7 from ")
			if n > 0 {
				return fmt.Errorf("%s to %s needed %d", proto, ip, n)
			}
			return nil
		})
	}
}

// checkWoke waits until the state shows a number of wakes, and checks the cause of the last one.
func (s sleeper) checkWoke(wakes int64, cause string) {
	s.t.Helper()
	var got cluster.SleepStatus
	s.waitFor("the report of the wake of "+s.name, recoveryTimeout, func() error {
		if got = s.show(s.name).Sleep; got.Wakes < wakes {
			return fmt.Errorf("%+v", got)
		}
		return nil
	})
	if got.Wakes != wakes || !strings.Contains(got.Last.Cause, cause) {
		s.t.Errorf("%s has %+v, want wake %d for %q", s.name, got, wakes, cause)
	}
}

// waitForText waits until a command prints a text.
func (k *kit) waitForText(text string, args ...string) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("%q in the output of %v", text, args), 2*recoveryTimeout, func() error {
		if out := k.vz(args...); !strings.Contains(out, text) {
			return errors.New(out)
		}
		return nil
	})
}

func TestSleep(t *testing.T) {
	s := sharedLab(t).runSleeper("sleeper", "--firewall", "deny tcp/81", "--firewall", "deny out else")
	s.inside(s.name, "httpd -p 81")
	s.checkWakes(s.ip, "7")

	wakes := s.sleep().Sleep.Wakes
	s.waitForPing(s.ip)
	if _, err := s.echo("tcp", s.ip+":8", recoveryTimeout); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("a closed port: %v", err)
	}
	if _, err := s.echo("tcp", s.ip+":81", 200*time.Millisecond); !os.IsTimeout(err) {
		t.Errorf("a port that the firewall denies: %v", err)
	}
	_, _ = s.echo("udp", "10.77.0.255:7", 200*time.Millisecond)
	s.vz("stats")
	s.migrate(s.name)
	s.vz("set", s.name, "--sleep-after", "1s")
	s.checkNotBooted()
	s.checkWoke(wakes+1, "a session") // and nothing before it
	s.awaitState(s.name, cluster.Sleeping)
	s.waitForText("woke in", "events", s.name)
}

func TestSleepOnEveryNetwork(t *testing.T) {
	testenv.NeedLong(t)
	k := &natLab{kit: ownLab(t, "sleepnet", 2)}
	for _, m := range append(k.lab.Hosts(), lab.Outside) {
		if out, code := k.on(m, "nic=$(ls /sys/class/net | grep -x vzbr0 || echo eth0); sysctl -qw "+
			"net.ipv6.conf.$nic.disable_ipv6=0; ip address add "+k.at6(m)+"/64 dev $nic nodad"); code != 0 {
			t.Fatal(out)
		}
	}
	k.vz("network", "add-pool", "default", "fd77::/64")
	lan := k.runSleeper("lan")
	for _, a := range k.show("lan").Addresses {
		ip, _, _ := strings.Cut(a, "/")
		k.waitForPing(ip)
		lan.sleep()
		k.on(lab.Outside, "ip neighbour flush all")
		lan.checkWakes(ip, "7")
	}

	k.vz("network", "create", "public", "--routed", "--pool", "203.0.113.0/30")
	k.on(lab.Outside, "ip route add 203.0.113.0/30 dev eth0")
	routed := k.runSleeper("routed", "--network", "public", "--host", "host2")
	routed.checkWakes(routed.ip, "7")
	routed.sleep()
	k.migrate("routed")
	routed.checkWakes(routed.ip, "7")

	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	k.vz("network", "add-pool", "inner", "fd30::/64")
	inner := k.runSleeper("inner", "--network", "inner", "--host", "host1", "--publish", "7007:7",
		"--publish", "7007:7/udp")
	for _, host := range k.lab.Hosts() {
		inner.checkWakes(k.lab.Address(host), "7007")
		inner.checkWakes(k.at6(host), "7007")
		k.run("on-"+host, "busybox", "--network", "inner", "--host", host)
		wakes := inner.sleep().Sleep.Wakes
		k.inside("on-"+host, "echo hello | nc inner 7 | grep -q :")
		inner.checkWoke(wakes+1, "tcp/7 from ")
	}
	inner.sleep()
	k.migrate("inner")
	inner.checkWakes(k.lab.Address("host1"), "7007")

	// A container of another project must not wake it.
	k.vz("project", "create", "other")
	k.vz("run", "stranger", "--project", "other", "--template", "busybox", "--ram", "32M", "--host", k.show("lan").Host)
	wakes := lan.sleep().Sleep.Wakes
	if r := k.try("exec", "other/stranger", "--", "nc", "-w", "2", lan.ip, "7"); r.code != 1 || r.stdout != "" {
		t.Errorf("another project: %v", r)
	}
	for _, s := range []sleeper{lan, routed, inner} {
		s.checkNotBooted()
	}
	lan.checkWoke(wakes+1, "a session")
}

func TestSleepAndCommands(t *testing.T) {
	testenv.NeedLong(t)
	dir := sharedDir(t)
	s := ownLab(t, "sleepcmd", 2).runSleeper("web", "--host", "host1")
	s.vz("backup", "target", "add", "nas", dir+"/nas")
	s.inside(s.name, "echo one >/note")
	s.sleep()
	id := s.backUp(s.name)
	s.vz("snapshot", "create", s.name, "asleep")
	s.vz("clone", s.name, "copy")
	s.vz("set", s.name, "--cpus", "0.5", "--firewall", "allow else")
	s.vz("drain", "host1", "-y")
	if c := s.show(s.name); c.State != cluster.Sleeping || c.Sleep.Wakes != 0 || c.Host != "host2" {
		t.Errorf("after a backup, a snapshot, a clone and a drain, it is %s on %s: %+v", c.State, c.Host, c.Sleep)
	}
	s.answer("tcp", s.ip+":7")
	s.sleep()
	s.vz("cp", s.name+":/note", filepath.Join(dir, "note"))
	s.checkWoke(2, "its files")
	s.inside(s.name, "rm /note")
	s.sleep()
	s.vz("backup", "restore", id[:8], "--path", "/note", "-y")
	s.inside(s.name, "grep -q one /note")

	s.sleep()
	s.vz("suspend", s.name)
	if _, err := s.echo("tcp", s.ip+":7", time.Second); err == nil || s.show(s.name).State != cluster.Suspended {
		t.Error("a packet woke a suspended container")
	}
	s.vz("set", s.name, "--ram", "96M")
	s.vz("resume", s.name)
	if got := s.cgroupValue(s.show(s.name), "memory.limit_in_bytes", "memory.max"); got != fmt.Sprint(96<<20) {
		t.Errorf("the limit that was lowered during the suspension is %s", got)
	}
	s.sleep()
	s.vz("start", s.name)
	s.checkNotBooted()

	s.inside(s.name, "setsid sh -c 'sleep 1000 | nc "+s.ip+" 7' </dev/null >/dev/null 2>&1 &") // to itself
	for _, command := range [][]string{{"restart"}, {"snapshot", "switch", "-y"}, {"stop"}, {"stop", "--force"}} {
		s.sleep()
		args := append(command, s.name)
		if command[0] == "snapshot" {
			args = append(args, "asleep")
		}
		s.vz(args...)
		s.vz("start", s.name)
		s.waitForPort(s.show(s.name), "7")
	}
	s.sleep()
	s.vz("destroy", "-y", "-f", "--now", s.name)
	s.waitForCleanup("host2", s.id)
	if out, _ := s.on("host2", "ip link; nft list ruleset"); strings.Contains(out, fmt.Sprint("vzs", s.id)) {
		t.Errorf("its stand-in is left:\n%s", out)
	}
}

func TestSleepAtAwkwardMoments(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleeprace", 2)
	k.ensureTemplate(debian13)
	k.vz("run", "new", "--template", debian13)
	for range 3 {
		k.vz("sleep", "new")
		k.vz("exec", "new", "--", "systemctl", "is-active", "multi-user.target")
	}
	s := k.runSleeper("web")
	for i := range 10 {
		s.sleep()
		answered := make(chan error)
		go func() {
			<-time.After(time.Duration(i) * 15 * time.Millisecond)
			_, err := k.echo("tcp", s.ip+":7", recoveryTimeout)
			answered <- err
		}()
		k.vz("migrate", s.name)
		k.must(<-answered)
	}
	s.checkNotBooted()
}

func TestSleepSurvivesFaults(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleepfault", 2)
	s := k.runSleeper("web", "--host", "host2")
	to := s.ip + ":7"
	s.sleep()
	k.killAgent("host2")
	s.answer("tcp", to)
	s.checkNotBooted()

	s.sleep()
	k.repair("host2", func(string) error { return nil })
	k.waitForPing(s.ip)
	s.answer("udp", to)
	s.checkNotBooted()

	// The only voter is off, and then the container's own host boots.
	s.sleep()
	k.entry = "host2"
	k.must(k.lab.PowerOff(t.Context(), "host1"))
	s.answer("udp", to)
	k.must(k.lab.Start(t.Context(), "host1"))
	k.leader()
	k.awaitState(s.name, cluster.Running)
	s.sleep()
	k.must(k.lab.PowerOff(t.Context(), "host1"))
	k.repair("host2", func(string) error { return nil })
	k.waitForPing(s.ip)
	s.answer("udp", to)
	k.must(k.lab.Start(t.Context(), "host1"))
	k.leader()
	s.checkNotBooted()

	s.sleep()
	k.repair("host2", func(data string) error {
		found, _ := filepath.Glob(fmt.Sprintf("%s/containers/%d/*/*/inventory.img", data, s.id))
		if len(found) != 1 {
			return fmt.Errorf("the saved memory is at %v", found)
		}
		return os.Remove(found[0])
	})
	k.waitForPing(s.ip)
	s.answer("udp", to)
	k.waitForText("saved memory could not be restored", "events", s.name)
	s.mark()
	s.checkWakes(s.ip, "7")
}

// An agent that meets the data of a newer version leaves it for that version.
func TestNewerDataIsKept(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "newer", 1)
	s, data := k.runSleeper("sleeper"), filepath.Join(filepath.Dir(k.lab.Log("host1")), "data")
	memory := fmt.Sprintf("%s/containers/%d/saved/memory", data, s.id)
	restart := func(kind formatversion.Kind, dir string, version int) map[string]string {
		k.must(k.lab.Kill(t.Context(), "host1", true))
		k.must(os.WriteFile(filepath.Join(dir, kind.File()), fmt.Appendln(nil, version), 0o600))
		return formattest.Tree(t, memory, data+"/raft", data+"/identity")
	}
	s.sleep()

	before := restart(formatversion.DataDir, data, formatversion.DataDir.Newest()+1)
	if out, code := k.on("host1", "vzcluster agent"); code != 65 || strings.Contains(out, "\n") ||
		!maps.Equal(before, formattest.Tree(t, memory, data+"/raft", data+"/identity")) {
		t.Fatalf("the agent has changed its files, or exited with %d: %s", code, out)
	}
	k.must(os.Remove(filepath.Join(data, formatversion.DataDir.File())))

	restart(formatversion.Checkpoint, memory, formatversion.Checkpoint.Newest()+1)
	before = formattest.Tree(t, memory)
	k.must(k.lab.Start(t.Context(), "host1"))
	k.leader()
	if c := k.awaitState(s.name, cluster.Failed); !strings.Contains(c.Detail, "has format version") ||
		!maps.Equal(before, formattest.Tree(t, memory)) {
		t.Fatalf("the memory has changed, or the detail is %q", c.Detail)
	}

	restart(formatversion.Checkpoint, memory, formatversion.Checkpoint.Newest())
	k.must(k.lab.Start(t.Context(), "host1"))
	k.leader()
	k.waitForPing(s.ip)
	s.answer("udp", s.ip+":7")
	k.awaitState(s.name, cluster.Running)
	s.checkNotBooted()
}

func TestSleepMakesRoom(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleeproom", 2, func(o *lab.Options) { o.RAM = 512 << 20 })
	k.vz("settings", "set", "--sleep-percent", "10")
	k.waitForText("10%", "status")
	var all []sleeper
	for _, name := range []string{"a", "b", "c"} {
		s := k.runSleeper(name, "--host", "host1", "--ram", "300M", "--sleep-after", "1h")
		s.sleep()
		all = append(all, s)
	}
	for _, s := range all { // only one fits
		s.answer("udp", s.ip+":7")
		if c := k.awaitState(s.name, cluster.Running); c.Host != "host1" {
			t.Errorf("%s moved although its neighbour was idle", s.name)
		}
	}
	k.awaitState("b", cluster.Sleeping)

	k.vz("set", "c", "--sleep-after", "never")
	a, b := all[0], all[1]
	a.answer("udp", a.ip+":7")
	if c := k.awaitState("a", cluster.Running); c.Host != "host2" {
		t.Errorf("a woke on %s, which is full", c.Host)
	}
	k.vz("set", "a", "--sleep-after", "never")
	answered := make(chan error, 1)
	go func() { _, err := k.echo("udp", b.ip+":7", 2*recoveryTimeout); answered <- err }()
	k.waitForText("lacks the memory", "events", "b")
	k.vz("set", "c", "--sleep-after", "1h")
	k.must(<-answered)
	a.checkNotBooted()
	b.checkNotBooted()

	// What a stopped container reserves does not hold up a wake, and its start takes the memory back.
	k.vz("stop", "c")
	b.sleep()
	b.answer("udp", b.ip+":7")
	k.waitFor("the start of c", recoveryTimeout, func() error {
		if r := k.try("start", "c"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	k.awaitState("b", cluster.Sleeping)
}

func TestSleepAndTimers(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleeptimer", 1)
	k.runDebian("timer")
	k.inside("timer", `systemd-run -q --timer-property AccuracySec=1ms --on-calendar "@$(($(date +%s)+25))" `+
		`sh -c 'date +%s >/fired'; echo $(($(date +%s)+25)) >/due`)
	k.vz("set", "timer", "--sleep-after", "2s")
	s := sleeper{kit: k, name: "timer"}
	k.awaitState("timer", cluster.Sleeping)
	s.checkWoke(1, "a timer")
	k.awaitState("timer", cluster.Sleeping)
	if late := k.inside("timer", "echo $(($(cat /fired)-$(cat /due)))"); len(late) > 2 {
		t.Errorf("the timer ran %s s late", late)
	}

	s = k.runSleeper("cron", "--sleep-after", "1s", "--wake-every", "20s")
	k.awaitState("cron", cluster.Sleeping)
	k.waitForText("for --wake-every", "events", "cron")

	// An open connection keeps it awake, and so does a process that CRIU cannot save.
	k.vz("set", "cron", "--wake-every", "never")
	c := outside(&natLab{kit: k}, func() (net.Conn, error) { return net.Dial("tcp", s.ip+":7") })
	k.waitForText("open connection to "+c.LocalAddr().String(), "show", "cron")
	k.mustFail(1, []string{"open connection"}, "sleep", "cron")
	k.copyProgram(k.show("cron"), testProgram(t, "holder"), "/bin/holder")
	k.inside("cron", breakDump)
	c.Close()
	k.waitForText("cannot be checkpointed", "show", "cron")
	s.checkNotBooted()
}

func TestSleepWithStandby(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleepha", 3)
	s := k.runSleeper("ha", "--ha", "--host", "host3")
	k.inside("ha", "echo before >/note")
	asleep := s.sleep().Sleep.Since
	k.waitFor("the standby has the disk of the sleeping container", failoverTimeout, func() error {
		if ha := k.show("ha").HA; !ha.Ready || !ha.SyncedAt.After(asleep) {
			return fmt.Errorf("%+v", ha)
		}
		return nil
	})
	s.answer("udp", s.ip+":7")
	s.checkWoke(1, "udp/7")
	s.sleep()

	// Its host still hears the client, but no other host.
	k.drop("host3", "host1")
	k.drop("host3", "host2")
	k.drop("host1", "host3")
	k.drop("host2", "host3")
	k.waitFor("the failover", failoverTimeout, func() error {
		if c := k.show("ha"); c.Host == "host3" || c.State != cluster.Running {
			return fmt.Errorf("it is %s on %s", c.State, c.Host)
		}
		return nil
	})
	k.waitForPort(k.show("ha"), "7")
	k.on("host3", "echo | busybox nc -w 2 "+s.ip+" 7")
	if copies := k.copies(s.id); len(copies) != 1 {
		t.Errorf("it runs as %v", copies)
	}
	k.inside("ha", "grep -q before /note")
	k.healAll()
	s.checkWakes(s.ip, "7")
}
