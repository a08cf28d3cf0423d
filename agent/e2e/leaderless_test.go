package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// renumber changes the address of a host that is off.
func (k *kit) renumber(host, from, to string) {
	k.t.Helper()
	dir := filepath.Dir(k.lab.Log(host))
	for _, file := range []string{filepath.Join(dir, "..", "lab.json"), filepath.Join(dir, "etc", "agent.yaml")} {
		raw, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file,
				[]byte(strings.NewReplacer(from+`"`, to+`"`, from+":", to+":").Replace(string(raw))), 0o600)
		}
		if err != nil {
			k.t.Fatal(err)
		}
	}
}

// A host boots with a new address while the only voter is off. It resumes its container, which then survives the return
// of the leader.
func TestBootWithoutLeader(t *testing.T) {
	k := ownLab(t, "leaderless", 2)
	k.entry = "host2"
	k.ensureTemplate("busybox")
	k.vz("run", "web", "--template", "busybox", "--ram", "48M", "--host", "host2")
	k.inside("web", "httpd -p 80")
	pid := k.inside("web", "pidof httpd")
	k.vz("shutdown")
	if err := errors.Join(k.lab.PowerOff(t.Context(), "host2"), k.lab.PowerOff(t.Context(), "host1")); err != nil {
		t.Fatal(err)
	}
	const moved = "10.77.0.32"
	k.renumber("host2", k.lab.Address("host2"), moved)
	if err := k.lab.Start(t.Context(), "host2"); err != nil {
		t.Fatal(err)
	}
	if r := k.try("ls", "-o", "name"); r.code != 0 || strings.TrimSpace(r.stdout) != "web" ||
		!strings.Contains(r.stderr, "stale") {
		t.Errorf("ls without a leader: %s", r)
	}
	k.awaitState("web", cluster.Running)
	if got := k.inside("web", "pidof httpd"); got != pid {
		t.Errorf("httpd has the PID %q, want %q", got, pid)
	}
	k.vz("logs", "web")

	if err := k.lab.Start(t.Context(), "host1"); err != nil {
		t.Fatal(err)
	}
	k.entry = "host1"
	k.waitFor("the leader knows the new address and the running container", recoveryTimeout, func() error {
		st := k.status()
		if st.Stale || !strings.HasPrefix(st.Hosts[1].Address, moved) || st.Containers[0].State != cluster.Running {
			return fmt.Errorf("the status is %+v", st)
		}
		return nil
	})
	if got := k.inside("web", "pidof httpd"); got != pid || k.show("web").Restarted != 0 {
		t.Errorf("it was restarted: httpd has the PID %q, want %q", got, pid)
	}
	k.waitFor("resolv.conf has the new address", recoveryTimeout, func() error {
		if got := k.inside("web", "cat /etc/resolv.conf"); !strings.Contains(got, moved) {
			return errors.New(got)
		}
		return nil
	})
}
