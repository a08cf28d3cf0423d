package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// waitForAnswer runs a script on a machine until its output has a text.
func (k *kit) waitForAnswer(machine, script, want string) {
	k.t.Helper()
	k.waitFor(script, recoveryTimeout, func() error {
		if out, _ := k.on(machine, script); !strings.Contains(out, want) {
			return fmt.Errorf("want %q, got %q", want, out)
		}
		return nil
	})
}

func TestGuideOfHosting(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "hosting", 2)
	k.runGuide("hosting.md")

	visit := func(customer string) string {
		return "timeout 40 busybox wget -q -O - --header 'Host: " + customer + ".example.com' http://" +
			k.lab.Address("host1")
	}
	k.vz("sleep", "bolt/web")
	if out, _ := k.on(lab.Outside, visit("bolt")); out != "Bolt" {
		t.Errorf("the first request for a sleeping customer got %q", out)
	}
	connects := func(from, to string) bool {
		return strings.Contains(k.inside(from, "timeout 2 bash -c '</dev/tcp/"+to+"' && echo yes || true"), "yes")
	}
	check := func(when string) {
		t.Helper()
		k.waitForAnswer(lab.Outside, visit("acme"), "Acme")
		acme := k.show("acme/web")
		if shown := acme.PublishedAt + ":20000->22"; !strings.Contains(k.vz("ls"), shown) {
			t.Errorf("%s, ls lacks %s", when, shown)
		}
		k.waitForAnswer(lab.Outside, "timeout 3 bash -c 'head -1 </dev/tcp/"+acme.PublishedAt+"/20000'", "SSH")
		for to, want := range map[string]bool{
			address(k.show("front/proxy")) + "/80": false,
			address(k.show("front/proxy")) + "/22": false,
			address(k.show("bolt/web")) + "/80":    false,
			k.lab.Address("host2") + "/80":         true,
		} {
			if connects("acme/web", to) != want {
				t.Errorf("%s, a customer connects to %s: %t", when, to, !want)
			}
		}
	}
	check("after the guide")
	if out := k.inside("acme/web", "getent hosts proxy.front.vz web.bolt.vz || true"); strings.TrimSpace(out) != "" {
		t.Errorf("a customer resolves %s", out)
	}
	k.migrate("acme/web")
	k.migrate("front/proxy")
	check("after the migrations")
}

// TestRangesOfPorts takes an automatic range of the largest size through a floating address, a sleep and a migration.
func TestRangesOfPorts(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "ranges", 2)
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.9.0.0/24", "--floating", floatingAddress)
	k.ensureTemplate("busybox")
	file := filepath.Join(t.TempDir(), "web.yaml")
	k.must(os.WriteFile(file,
		[]byte("{name: web, template: busybox, network: inner, publish: ['auto:1000-2023', 'auto:"+port+"']}"), 0o600))
	k.vz("apply", "-f", file)
	k.vz("diff", "-f", file) // it fails if a second apply would change something
	k.must(os.WriteFile(file, []byte(k.vz("export", "web")), 0o600))
	k.vz("diff", "-f", file)
	if shown := floatingAddress + ":30000-31023->1000-2023"; !strings.Contains(k.vz("show", "web"), shown) {
		t.Errorf("show lacks %s", shown)
	}

	k.inside("web", "mkdir -p /tmp/www && echo hello >/tmp/www/index.html && httpd -p 2023 -h /tmp/www")
	fetch := func(at string) string { return "timeout 10 busybox wget -q -O - http://" + at + ":31023/" }
	k.waitForAnswer(lab.Outside, fetch(floatingAddress), "hello")
	k.waitForAnswer("host2", fetch("127.0.0.1"), "hello")
	k.waitFor("it sleeps", recoveryTimeout, func() error {
		if r := k.try("sleep", "web"); r.code != 0 { // a connection may still be closing
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	k.waitForAnswer(lab.Outside, fetch(k.lab.Address("host2")), "hello")

	out := k.vz("clone", "web", "copy", "--count", "2", "--publish", "auto:22")
	if !strings.Contains(out, ":31026->22") {
		t.Errorf("the second clone lacks a port of its own:\n%s", out)
	}
	k.awaitState("web", cluster.Running)
	k.copyProgram(k.show("web"), shared.traffic, "/bin/traffic")
	k.inside("web", "setsid /bin/traffic serve :1500 /var/log/counter </dev/null >/dev/null 2>&1 &")
	k.waitForAnswer(lab.Outside, "timeout 1 bash -c '</dev/tcp/"+floatingAddress+"/30500' && echo open", "open")
	client := k.count(floatingAddress + ":30500")
	k.migrate("web")
	client.waitForProgress()
	client.stop()
}
