package e2e

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// publicServer is a container with Apache, PHP and MariaDB, and a page that uses all three.
type publicServer struct{ sleeper }

func (k *kit) runPublicServer(name string) publicServer {
	k.t.Helper()
	c := k.run(name, lamp, "--ram", "1G", "--cpus", "1", "--sleep-after", "10m")
	k.waitForSystemd(name)
	k.inside(name, `mariadb -e "create user 'www-data'@localhost identified via unix_socket"
		echo '<?php echo (new mysqli("localhost", "www-data"))->query("select 6*7")->fetch_row()[0];' \
			>/var/www/html/answer.php`)
	return publicServer{sleeper{k, name, c.ID, address(c)}}
}

func (w publicServer) dial(port string) net.Conn {
	w.t.Helper()
	c := outside(&natLab{kit: w.kit}, func() (net.Conn, error) {
		return net.DialTimeout("tcp", net.JoinHostPort(w.ip, port), time.Minute)
	})
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	return c
}

// ask sends a text, and returns everything that the server sends until it closes the connection.
func (w publicServer) ask(port, text string) string {
	w.t.Helper()
	c := w.dial(port)
	defer c.Close()
	fmt.Fprint(c, text)
	answer, _ := io.ReadAll(c) // a server may reset the connection
	return string(answer)
}

func (w publicServer) getPage() {
	w.t.Helper()
	if page := w.ask("80", "GET /answer.php HTTP/1.0\r\n\r\n"); !strings.HasSuffix(page, "42") {
		w.t.Errorf("the page is %q", page)
	}
}

func (w publicServer) guessPasswords() {
	w.t.Helper()
	c := w.dial("22")
	defer c.Close()
	_, _, _, err := ssh.NewClientConn(c, w.ip, &ssh.ClientConfig{
		User: "admin", HostKeyCallback: ssh.InsecureIgnoreHostKey(),
		Auth: []ssh.AuthMethod{ssh.RetryableAuthMethod(ssh.Password("admin"), 3)},
	})
	if err == nil || !strings.Contains(err.Error(), "unable to authenticate") {
		w.t.Errorf("a login with wrong passwords: %v", err)
	}
}

// probes returns what the internet does to any address.
func (w publicServer) probes() []func() {
	return []func(){
		func() { w.dial("22").Close() },
		func() { w.ask("22", "hello\r\n") },
		func() { w.dial("80").Close() },
		w.getPage,
		w.guessPasswords,
	}
}

// checkRan fails unless the journal has a line with a text within a minute after each of these minutes of the hour.
func (w publicServer) checkRan(text string, from, to time.Time, minutes ...int) {
	w.t.Helper()
	for due := from.Truncate(time.Minute).Add(time.Minute); due.Before(to); due = due.Add(time.Minute) {
		if !slices.Contains(minutes, due.UTC().Minute()) {
			continue
		}
		lines := w.inside(w.name, fmt.Sprintf("journalctl -q -o short-iso -S @%d -U @%d | grep -F '%s' || true",
			due.Unix(), due.Unix()+60, text))
		w.t.Logf("due at %s: %s", due.UTC().Format(time.TimeOnly), lines)
		if lines == "" || strings.Contains(lines, "\n") {
			w.t.Errorf("%q did not run exactly once for %s", text, due)
		}
	}
}

// TestPublicServerSleeps sends 30 probes an hour at random times to a stock web server that has no visitor.
func TestPublicServerSleeps(t *testing.T) {
	testenv.NeedLong(t)
	const probeEvery, goal = 2 * time.Minute, 0.85
	length := testenv.Duration(t, 30*time.Minute)
	random := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	w := ownLab(t, "sleeppublic", 1).runPublicServer("web")
	var times []time.Duration
	for range length / probeEvery {
		times = append(times, time.Duration(random.Int64N(int64(length))))
	}
	slices.Sort(times)

	w.sleep()
	begin := time.Now()
	var asleep time.Duration
	for sent := 0; time.Since(begin) < length; {
		if sent < len(times) && time.Since(begin) >= times[sent] {
			kind := sent % len(w.probes())
			t.Logf("%s: probe %d", time.Now().Format(time.TimeOnly), kind)
			w.probes()[kind]()
			sent++
		}
		from := time.Now()
		time.Sleep(time.Second) // the interval of the measurement
		if c := w.show(w.name); c.State == cluster.Sleeping {
			asleep += time.Since(from)
		} else {
			t.Logf("%s: %s", time.Now().Format(time.TimeOnly), c.Awake)
		}
	}
	end := time.Now()

	share := asleep.Seconds() / end.Sub(begin).Seconds()
	t.Logf("asleep for %.1f%% of %s, with %d probes and %d wakes", 100*share, length, len(times),
		w.show(w.name).Sleep.Wakes)
	if share < goal {
		t.Errorf("it must sleep for %.0f%% of the time", 100*goal)
	}
	end = end.Add(-10 * time.Second) // a job may be about to begin
	w.checkRan("run-parts --report /etc/cron.hourly", begin, end, 17)
	w.checkRan("/usr/lib/php/sessionclean", begin, end, 9, 39)
	w.checkRan("Finished phpsessionclean.service", begin, end.Add(-time.Minute), 9, 39)
	w.waitForSystemd(w.name)
	if lines := w.inside(w.name, "journalctl -q | grep -i 'watchdog timeout' || true"); lines != "" {
		t.Error(lines)
	}
}

func TestSleepAfterProbesAndVisits(t *testing.T) {
	testenv.NeedLong(t)
	w := ownLab(t, "sleepprobe", 1).runPublicServer("web")
	w.inside(w.name, `systemctl stop cron '*.timer'`)
	w.sleep()
	for i, probe := range w.probes() {
		probe()
		w.checkWoke(int64(i+1), "tcp/")
		w.waitForText("sleeping", "ls")
	}

	w.vz("set", w.name, "--wake-on", "tcp/80")
	w.waitFor("a connection to sshd that does not wake it", recoveryTimeout, func() error {
		w.sleep()
		if _, err := w.echo("tcp", w.ip+":22", 2*time.Second); !os.IsTimeout(err) {
			return fmt.Errorf("it has ended with %v", err)
		}
		return nil
	})
	w.awaitState(w.name, cluster.Sleeping)
	for range 10 {
		w.getPage()
	}
	w.waitForText("sleeps in 9m", "show", w.name)

	w.inside(w.name, "systemd-run -q -u hold flock -s /run/lock/vzcluster-awake sleep 600")
	w.waitForText(`("sleep") has the file vzcluster-awake open`, "show", w.name)
	w.mustFail(1, []string{"vzcluster-awake"}, "sleep", w.name)
	w.inside(w.name, "systemctl stop hold")
	w.sleep()
}

func TestSleepAndCron(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleepcron", 1)
	k.runPublicServer("debian")
	k.runSleeper("busybox", "--sleep-after", "10m")
	due := time.Now().Add(150 * time.Second).Truncate(time.Minute)
	const job = `date +\%s >/tmp/began; sleep 20; date +\%s >/tmp/ended`
	kolkata := due.In(time.FixedZone("", 19800))
	k.inside("debian", `systemctl stop '*.timer'; rm /etc/crontab /etc/cron.d/php
		ln -sf /usr/share/zoneinfo/Asia/Kolkata /etc/localtime; systemctl restart cron
		printf '%s\n' '`+kolkata.Format("04 15")+` * * * `+job+`' | crontab -u www-data -`)
	k.inside("busybox", `mkdir -p /var/spool/cron/crontabs /tmp
		printf '%s\n' '`+due.UTC().Format("04 15")+` * * * `+strings.ReplaceAll(job, `\`, "")+`' \
			>/var/spool/cron/crontabs/root; crond`)
	names := []string{"debian", "busybox"}
	booted := map[string]int64{}
	for _, name := range names {
		booted[name] = k.bootTime(name)
		sleeper{kit: k, name: name}.sleep()
	}

	time.Sleep(time.Until(due.Add(10 * time.Second)))
	for _, name := range names {
		sleeper{kit: k, name: name}.checkWoke(1, "a timer")
		k.waitFor(name+" sleeps after its job", 4*recoveryTimeout, func() error {
			if c := k.show(name); c.State != cluster.Sleeping {
				return errors.New(c.Awake)
			}
			return nil
		})
	}
	for _, name := range names {
		late := k.inside(name, fmt.Sprintf("echo $(($(cat /tmp/began)-%d)); test -s /tmp/ended", due.Unix()))
		if t.Logf("the job of %s began %s s late", name, late); len(late) != 1 {
			t.Errorf("the job of %s was not on time", name)
		}
		if missed := k.bootTime(name) - booted[name]; missed < -1 || missed > 5 {
			t.Errorf("the uptime of %s has missed %d s", name, missed)
		}
	}
}

// TestSleepersShareOneTimer has more containers with a job in the same minute than fit on their host.
func TestSleepersShareOneTimer(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "sleepcrowd", 2, func(o *lab.Options) { o.RAM = 2 << 30 })
	k.vz("settings", "set", "--sleep-percent", "5")
	ram := fmt.Sprint(k.host("host1").Capacity.RAM*2/5>>20, "M")
	k.vz("host", "cordon", "host2")
	due := time.Now().Add(120 * time.Second).Truncate(time.Minute)
	var all []sleeper
	for i := range 4 {
		s := k.runSleeper(fmt.Sprint("c", i), "--ram", ram, "--sleep-after", "10m")
		if i > 0 {
			k.inside(s.name, fmt.Sprintf("mkdir -p /var/spool/cron/crontabs; "+
				"echo '%d * * * * date +%%s >>/ran' >/var/spool/cron/crontabs/root; crond", due.UTC().Minute()))
		}
		s.sleep()
		all = append(all, s)
	}
	k.vz("host", "activate", "host2")

	time.Sleep(time.Until(due))
	all[0].answer("tcp", all[0].ip+":7")
	t.Logf("the client waited %s", time.Since(due))
	k.waitFor("a wake and a sleep of each container", 5*time.Minute, func() error {
		for _, s := range all[1:] {
			c := k.show(s.name)
			if c.Host != "host1" {
				t.Fatalf("%s has moved to %s", s.name, c.Host)
			}
			if c.State != cluster.Sleeping || c.Sleep.Since.Before(due.Add(3*time.Second)) {
				return fmt.Errorf("%s is %s: %s", s.name, c.State, c.Awake)
			}
		}
		return nil
	})
	for _, s := range all[1:] {
		late := k.inside(s.name, fmt.Sprintf("test -s /ran && echo $(($(cat /ran)-%d))", due.Unix()))
		t.Logf("%s ran its job %s s late", s.name, late)
	}
}
