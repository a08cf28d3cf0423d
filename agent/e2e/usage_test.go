package e2e

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// visitor is a client with a public address, which counts the payload of its connections.
type visitor struct {
	*kit
	sent, received int64
}

const visitorAddress = "198.51.100.1"

// exchange sends 16 MiB to the program "traffic double", and receives twice as much.
func (v *visitor) exchange(ip string) {
	v.t.Helper()
	pid, err := v.lab.InitPID(lab.Outside)
	var c net.Conn
	v.waitFor("a connection to "+ip, recoveryTimeout, func() error {
		return errors.Join(err, network.InNamespace(pid, func() (err error) {
			dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(visitorAddress)}, Timeout: recoveryTimeout}
			c, err = dialer.Dial("tcp", ip+":"+port)
			return err
		}))
	})
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(2 * recoveryTimeout))
	sent, err := c.Write(make([]byte, 16<<20))
	_ = c.(*net.TCPConn).CloseWrite()
	received, failed := io.Copy(io.Discard, c)
	if err := errors.Join(err, failed); err != nil || received != 2*int64(sent) {
		v.t.Fatalf("sent %d bytes and received %d: %v", sent, received, err)
	}
	v.sent, v.received = v.sent+int64(sent), v.received+received
}

// compare fails unless the traffic of a container is within 1% of what the visitor has counted.
func (v *visitor) compare(in, out int64) error {
	if math.Abs(float64(in)/float64(v.sent)-1) > 0.01 || math.Abs(float64(out)/float64(v.received)-1) > 0.01 {
		return fmt.Errorf("%d bytes in and %d out, but the client sent %d and received %d", in, out, v.sent, v.received)
	}
	return nil
}

// Each step has a tenth of the traffic or more, so the comparison finds one that is lost or counted twice.
func TestUsageRecords(t *testing.T) {
	testenv.NeedLong(t)
	dir := sharedDir(t)
	k := ownLab(t, "usage", 3)
	v := &visitor{kit: k}
	if out, code := k.on(lab.Outside, "ip address add "+visitorAddress+"/32 dev lo"); code != 0 {
		t.Fatal(out)
	}
	k.vz("backup", "target", "add", "nas", dir+"/nas")
	started := time.Now()
	c := k.run("web", "busybox", "--host", "host1")
	k.copyProgram(c, shared.traffic, "/bin/traffic")
	k.inside("web", "echo 'ip route add "+visitorAddress+" via "+outsideAddress+"; setsid /bin/traffic double :"+port+
		" </dev/null >/dev/null 2>&1 &' | tee -a /etc/rc | sh")
	id := k.backUp("web")
	var cpu float64 // the kernel's CPU time, shortly before the end of each run
	endOfRun := func() {
		t.Helper()
		v.exchange(address(k.show("web")))
		k.waitFor("the traffic in stats", recoveryTimeout, func() error {
			s := vzJSON[[]api.Stats](k, "stats", "--net", "web", "-o", "json")[0]
			err := v.compare(s.Traffic.OutsideIn, s.Traffic.OutsideOut)
			if err == nil {
				cpu += float64(s.CPUUsec) / 1e6
			}
			return err
		})
	}

	endOfRun()
	k.migrate("web", "host2")
	endOfRun()
	sleeper{kit: k, name: "web"}.sleep()
	v.exchange(address(c))
	k.awaitState("web", cluster.Running)
	if err := k.lab.Kill(t.Context(), "host2", true); err != nil {
		t.Fatal(err)
	}
	v.exchange(address(c))
	k.waitForText("host2 is down", "events")
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	k.waitForText("host2 is up", "events")
	endOfRun()
	k.vz("restart", "web")
	endOfRun()
	k.vz("backup", "restore", id, "-y")
	endOfRun()
	k.vz("destroy", "--yes", "--now", "web")

	var total api.UsageTotals
	k.waitFor("the last report", recoveryTimeout, func() error {
		report := vzJSON[api.UsageReport](k, "usage", "-o", "json")
		if total = report.Projects[0].UsageTotals; len(report.Containers) != 2 || report.Containers[1].Origin != c.ID {
			t.Fatalf("the records are %+v", report)
		}
		return v.compare(total.OutsideInBytes, total.OutsideOutBytes)
	})
	t.Logf("the client sent %d bytes and received %d; the runs used at least %.3f s of CPU time\n%s", v.sent,
		v.received, cpu, k.vz("usage", "--totals", "-o", "csv"))
	if total.CPUSeconds < cpu || total.CPUSeconds > 1.5*cpu {
		t.Errorf("the CPU time is %.3f s, and the kernel had counted %.3f s", total.CPUSeconds, cpu)
	}
	if total.SleepingHours == 0 || total.UnknownHours == 0 || total.TrashHours == 0 || total.RunningHours == 0 ||
		total.RunningHours > time.Since(started).Hours() {
		t.Errorf("the totals are %+v", total)
	}
	if lines := strings.Count(strings.TrimSpace(k.vz("usage", "-o", "csv")), "\n"); lines != 2 {
		t.Errorf("the CSV output has %d records", lines)
	}
}
