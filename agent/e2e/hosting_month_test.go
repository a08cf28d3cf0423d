package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestHostingMonth plays a month of a customer, who sets up a Debian server in the browser and uses it by SSH.
func TestHostingMonth(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "ssh", "ssh-keygen")
	browse := needBrowser(t)
	dir := sharedDir(t)
	k := ownLab(t, "month", 3)
	k.ensureTemplate("debian-12")
	inbox := k.addMailbox()
	k.vz("project", "create", "acme")
	k.vz("project", "set", "acme", "--firewall", "deny out tcp/25")
	k.vz("user", "create", "ann", "--role", "operator", "--project", "acme")
	const password = "a long enough password"
	if r := k.at("host1", strings.NewReader(password+"\n"), "user", "password", "ann"); r.code != 0 {
		t.Fatal(r)
	}
	began := time.Now()
	newKey := func(name string) string {
		file := filepath.Join(dir, name)
		if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", name, "-f",
			file).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		public, err := os.ReadFile(file + ".pub")
		if err != nil {
			t.Fatal(err)
		}
		return string(public)
	}
	browse("server.test.js", "VZCLUSTER_HOST="+k.lab.Endpoint("host1"), "PUBLIC_KEY="+newKey("first"),
		"SECOND_KEY="+newKey("second"), "PASSWORD="+password)

	const server = "acme/server"
	ssh := func(key, script string) (string, int) {
		return k.on(lab.Outside, fmt.Sprintf("ssh -i %s -o BatchMode=yes -o StrictHostKeyChecking=no "+
			"-o UserKnownHostsFile=/dev/null -o LogLevel=ERROR -o ConnectTimeout=10 root@%s '%s'",
			filepath.Join(dir, key), address(k.show(server)), script))
	}
	logIn := func(key, script string) {
		t.Helper()
		k.waitFor("a login with the "+key+" key", 2*recoveryTimeout, func() error {
			if out, code := ssh(key, script); code != 0 {
				return fmt.Errorf("exit code %d: %s", code, out)
			}
			return nil
		})
	}
	logIn("first", "mountpoint /srv")
	const su = "echo 'open sesame' | su nobody -s /bin/sh -c 'su -c whoami' 2>/dev/null"
	if got := k.inside(server, su); got != "root" {
		t.Errorf("with the password of root, su runs as %q", got)
	}

	logIn("second", `sed -i "/ first$/d" .ssh/authorized_keys`)
	k.vz("restart", server)
	logIn("second", "true")
	if _, code := ssh("first", "true"); code == 0 {
		t.Error("a restart has brought back a key that root had removed")
	}

	for _, port := range []string{":25", ":587"} {
		outside(&natLab{kit: k}, func() (net.Listener, error) { return net.Listen("tcp", port) })
	}
	connect := `timeout 3 bash -c ": >/dev/tcp/` + k.lab.Address(lab.Outside)
	k.vz("set", server, "--firewall", "allow out tcp/25", "--firewall", "allow tcp/22", "--firewall", "allow out all")
	logIn("second", connect+`/587"`)
	if _, code := ssh("second", connect+`/25"`); code == 0 {
		t.Error("the customer can connect to port 25")
	}

	k.vz("project", "suspend", "acme")
	if _, code := ssh("second", "true"); code == 0 || k.show(server).State != cluster.Stopped {
		t.Error("the server of a suspended project runs")
	}
	k.vz("project", "resume", "acme")
	const download = 32 << 20
	logIn("second", "true")
	if out, _ := ssh("second", fmt.Sprintf("head -c %d /dev/zero", download)); len(out) != download {
		t.Errorf("the download has %d bytes", len(out))
	}

	dead := k.otherHost("host1", k.show(server).Host)
	k.must(k.lab.PowerOff(t.Context(), dead))
	inbox.wantOne(dead + " is down")

	k.vz("stop", server) // its host reports at once
	k.waitFor("a correct usage record", recoveryTimeout, func() error {
		u := vzJSON[api.UsageReport](k, "usage", "--project", "acme").Projects[0].UsageTotals
		sent := float64(u.LocalOutBytes+u.OutsideOutBytes) / download
		if sent < 1 || sent > 1.02 || u.CPUSeconds == 0 || u.RunningHours == 0 || u.StoppedHours == 0 ||
			u.RunningHours+u.StoppedHours > time.Since(began).Hours() {
			return fmt.Errorf("%+v", u)
		}
		return nil
	})
}
