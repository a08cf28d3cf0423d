package e2e

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// liveReport is the output of 'doctor --live -o json'.
type liveReport struct {
	Progress string `json:"-"` // the standard error

	Passed int
	Checks []struct{ Host, Name, Result, Detail, Remedy string }
	Hops   []struct {
		Result        string
		DowntimeMS    float64 `json:"downtime_ms"`
		ClientPauseMS float64 `json:"client_pause_ms"`
	}
}

// with lists the checks that have a result, as in "host1/dns host2/mtu".
func (r liveReport) with(result string) string {
	var names []string
	for _, c := range r.Checks {
		if c.Result == result {
			names = append(names, c.Host+"/"+c.Name)
		}
	}
	return strings.Join(names, " ")
}

// doctorLive is liveReport for a run that must leave nothing behind.
func (k *kit) doctorLive(code int, words []string, flags ...string) liveReport {
	k.t.Helper()
	report := k.liveReport(code, words, flags...)
	k.waitForNoTestObjects()
	return report
}

// liveReport runs the command, which must exit with a code and say all words.
func (k *kit) liveReport(code int, words []string, flags ...string) (report liveReport) {
	k.t.Helper()
	r := k.try(append([]string{"doctor", "--live", "-o", "json"}, flags...)...)
	missing := slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(r.stdout, word) })
	if err := json.Unmarshal([]byte(r.stdout), &report); err != nil || r.code != code || missing {
		k.t.Fatalf("want exit code %d and %q, got %v", code, words, r)
	}
	report.Progress = r.stderr
	for _, c := range report.Checks {
		if c.Result == "failed" {
			k.t.Logf("%s/%s: %s; %s", c.Host, c.Name, c.Detail, c.Remedy)
		}
	}
	return report
}

func (k *kit) waitForNoTestObjects() {
	k.t.Helper()
	k.waitFor("no test object is left", 10*time.Second, func() error { // the entry host's replica may lag
		if all := k.vz("ls") + k.vz("trash", "ls") + k.vz("template", "ls"); strings.Contains(all, "doctor-") {
			return errors.New(all)
		}
		return nil
	})
}

func (k *kit) waitForSoundHosts() {
	k.t.Helper()
	k.waitFor("all hosts are healthy", 2*time.Minute, func() error {
		for _, h := range k.status().Hosts {
			if !h.Healthy || h.NetworkFault.Exists() {
				return fmt.Errorf("%+v", h)
			}
		}
		return nil
	})
}

func TestDoctorLive(t *testing.T) {
	k := debianLab(t) // it needs no template, and this lab has the shorter queue
	k.waitForSoundHosts()
	report := k.doctorLive(0, nil)
	if report.Passed != 18 || len(report.Hops) != 3 {
		t.Errorf("the report is %+v", report)
	}
	for _, hop := range report.Hops {
		if hop.DowntimeMS <= 0 || hop.ClientPauseMS <= 0 {
			t.Errorf("a hop is %+v", hop)
		}
	}
}

// dropOn makes a host drop the packets that match. Delete the table "fault" to end that.
func (k *kit) dropOn(host, match string) {
	k.t.Helper()
	script := "nft 'add table inet fault; add chain inet fault in { type filter hook prerouting priority -300; }; " +
		"add rule inet fault in " + match + " drop'"
	if out, code := k.on(host, script); code != 0 {
		k.t.Fatal(out)
	}
}

// setSwitchMTU sets the MTU of a host's port on the lab's LAN. The host does not learn of it.
func (k *kit) setSwitchMTU(host string, mtu int) {
	k.t.Helper()
	if err := k.lab.OnLAN(func() error {
		port, err := netlink.LinkByName(host)
		if err != nil {
			return err
		}
		return netlink.LinkSetMTU(port, mtu)
	}); err != nil {
		k.t.Fatal(err)
	}
}

func withNAT(o *lab.Options) { o.NAT = true }

// Each fault fails one check of the right host, and the other hosts are still checked.
func TestDoctorLiveFindsFaults(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "doctor", 3, withNAT)
	for _, fault := range []struct {
		host, match string
		failed      string
		word        string
		hops        int
	}{
		{"host1", "udp dport 4789", "host1/network", "UDP port 4789", 2},
		{"host2", "udp dport 4789 meta length gt 1400", "host2/mtu", "the largest that passes has 1350 bytes", 2},
		{"host3", "udp dport 53", "host3/dns", "port 53", 3},
		{"host2", "iifname eth0 tcp dport 7950", "host2/port", ":7950 for the other hosts", 3},
	} {
		k.dropOn(fault.host, fault.match)
		report := k.doctorLive(1, []string{fault.word})
		if report.with("failed") != fault.failed || len(report.Hops) != fault.hops {
			t.Errorf("%s drops %s, and the report is %+v", fault.host, fault.match, report)
		}
		if out, code := k.on(fault.host, "nft delete table inet fault"); code != 0 {
			t.Fatal(out)
		}
	}
}

// These faults also disturb the cluster itself, so the clean-up may have to wait for the next run.
func TestDoctorLiveFindsFaultsOfTheClusterPort(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "doctor", 3, withNAT)

	// The connections that raft already has stay open, so the host looks healthy.
	k.dropOn("host2", "tcp dport 7443 tcp flags syn")
	got := k.liveReport(1, []string{":7443"}).with("failed")
	if got != "host2/migration" && got != "host2/start" {
		t.Errorf("with a blocked migration port, these failed: %s", got)
	}
	if out, code := k.on("host2", "nft delete table inet fault"); code != 0 {
		t.Fatal(out)
	}
	k.waitForSoundHosts()

	k.setSwitchMTU("host3", 1400)
	report := k.liveReport(1, []string{"are lost"})
	beforeChecks, _, _ := strings.Cut(report.Progress, "checking DNS")
	hadToWait := strings.Contains(beforeChecks, "still waiting for host3")
	if hadToWait && !strings.Contains(beforeChecks, "host3: mtu FAILED") {
		t.Errorf("the command waits without naming the cause:\n%s", report.Progress)
	}
	got = report.with("failed")
	if strings.TrimPrefix(got, "host3/start ") != "host3/mtu" {
		t.Errorf("with a small MTU at the switch, these failed: %s", got)
	}
	k.setSwitchMTU("host3", 1500)
	k.waitForSoundHosts()
	k.waitFor("a run passes and removes everything", 5*time.Minute, func() error { // TCP has backed off for minutes
		if r := k.try("doctor", "--live"); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
	k.waitForNoTestObjects()
}

func TestDoctorLiveSkipsHosts(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "doctor", 3)
	k.serveDHCP()
	k.vz("network", "create", "lan", "--bridge", "vzbr0")
	k.setCPUTag("host2", "other")
	k.waitForSoundHosts()
	report := k.doctorLive(0, []string{"CPU class", "no published ports"}, "--network", "lan")
	if got := report.with("skipped"); got != "host1/port host2/port host2/migration host3/port" {
		t.Errorf("with another CPU class and a bridge, these were skipped: %s", got)
	}

	k.vz("host", "cordon", "host2")
	k.vz("host", "set", "host3", "--max-containers", "1")
	k.run("web", "busybox", "--host", "host3", "--publish", "7950:80")
	report = k.doctorLive(0, []string{"it is cordoned", "cannot take a test container", ":7951"})
	if got := report.with("ok"); got != "host1/start host1/dns host1/port" {
		t.Errorf("on a single host, these passed: %s", got)
	}

	k.mustFail(2, []string{"cannot publish port 7950", "--port"}, "doctor", "--live", "--port", "7950")
	k.waitForNoTestObjects()

	k.vz("host", "cordon", "host1")
	k.doctorLive(4, nil)
	cl, err := k.lab.Client("host1")
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := cl.Reach(t.Context(), "host2", "host3", 7946); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("a host connects to a port that is not published: %v", err)
	}
	k.mustFail(3, []string{"not found"}, "doctor", "--live", "--network", "none")
	k.vz("network", "create", "bare", "--overlay")
	k.mustFail(2, []string{"no address pool"}, "doctor", "--live", "--network", "bare")
	k.mustFail(2, []string{"--port needs"}, "doctor", "--live", "--network", "lan", "--port", "8080")

	k.vz("host", "activate", "host1")
	if err := k.lab.PowerOff(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitFor("host2 is down", time.Minute, func() error {
		if k.host("host2").Alive {
			return errors.New("it is alive")
		}
		return nil
	})
	if got := k.doctorLive(1, []string{"it is down"}).with("failed"); got != "host2/start" {
		t.Errorf("with a host that is down, these failed: %s", got)
	}
}

// signalDoctor sends a signal to the command when it prints a text, and returns its exit code.
func (k *kit) signalDoctor(text string, signal os.Signal) int {
	k.t.Helper()
	cmd := k.command(k.t.Context(), "host1", "doctor", "--live")
	progress, err := cmd.StderrPipe()
	if err != nil {
		k.t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	for lines := bufio.NewScanner(progress); lines.Scan() && !strings.Contains(lines.Text(), text); {
	}
	if strings.Contains(text, "->") {
		k.waitFor("the next migration runs", time.Minute, func() error {
			if len(k.status().Operations) == 0 {
				return errors.New("no operation")
			}
			return nil
		})
	}
	if err := cmd.Process.Signal(signal); err != nil {
		k.t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, progress)
	_ = cmd.Wait() // the caller checks the code
	return cmd.ProcessState.ExitCode()
}

func TestDoctorLiveCleansUp(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "doctor", 3, withNAT)
	for _, step := range []string{"creating the template", "starting a test container", "host1 -> host2"} {
		if code := k.signalDoctor(step, os.Interrupt); code != 130 {
			t.Errorf("Ctrl-C at %q gives the exit code %d", step, code)
		}
		k.waitForNoTestObjects()
	}

	k.signalDoctor("checking the published port", os.Kill)
	left := strings.Fields(k.vz("ls", "-o", "name"))
	k.vz("destroy", "--force", "--yes", left[0]) // into the trash
	k.ensureTemplate("busybox")
	k.vz("run", "web", "--label", "vzcluster-doctor=mine") // busybox is still the only template to choose from

	var results [2]result
	var running sync.WaitGroup
	for i := range results {
		running.Go(func() { results[i] = k.try("doctor", "--live") })
	}
	running.Wait()
	for _, r := range results {
		if r.code != 0 || !strings.Contains(r.stdout, "18 passed") {
			t.Errorf("one of two runs at once: %v", r)
		}
	}
	k.waitForNoTestObjects()
	k.inside("web", "true")
}
