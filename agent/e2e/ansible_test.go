package e2e

import (
	"bytes"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestGuestAnsible(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "ansible-playbook")
	k := ownLab(t, "ansible", 1)
	k.run("ansible", workloads, "--ram", "512M", "--cpus", "1")

	plugin, err := os.ReadFile("../../cmd/vzcluster/packaging/ansible_connection.py")
	if err != nil {
		t.Fatal(err)
	}
	dir, sent := t.TempDir(), make([]byte, 3<<20)
	rand.Read(sent)
	for name, content := range map[string][]byte{
		"vzcluster.py": plugin, "sent": sent,
		"hosts": []byte("web ansible_host=ansible\nabsent\n[all:vars]\nansible_connection=vzcluster\nhere=" +
			dir + "\n"),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	ansible := func(pipelining, program string, args ...string) result {
		cmd := exec.CommandContext(t.Context(), program, append(args, "-i", filepath.Join(dir, "hosts"))...)
		cmd.Env = append(os.Environ(), "PATH="+shared.dir+":"+os.Getenv("PATH"), "HOME="+dir, "LC_ALL=C.UTF-8",
			"VZCLUSTER_HOST="+k.lab.Endpoint("host1"), "ANSIBLE_CONNECTION_PLUGINS="+dir,
			"ANSIBLE_PIPELINING="+pipelining)
		return k.result(cmd)
	}

	for _, run := range []struct{ pipelining, changed string }{{"false", "6"}, {"true", "0"}} {
		r := ansible(run.pipelining, "ansible-playbook", "-vvv", "testdata/playbook.yaml")
		if r.code != 0 || !regexp.MustCompile(`web +: ok=\d+ +changed=`+run.changed+` `).MatchString(r.stdout) {
			t.Fatalf("pipelining %s: want %s changes, got %v", run.pipelining, run.changed, r)
		}
		if got := strings.Contains(r.stdout, "Pipelining is enabled"); got != (run.pipelining == "true") {
			t.Errorf("pipelining is set to %s, but its use is %t", run.pipelining, got)
		}
	}
	if fetched, err := os.ReadFile(filepath.Join(dir, "fetched")); err != nil || !bytes.Equal(fetched, sent) {
		t.Errorf("the fetched file differs from the one that was sent: %d bytes, %v", len(fetched), err)
	}
	if got := k.inside("ansible", "stat -c %U /home/alice/became /home/alice/own"); got != "alice\nalice" {
		t.Errorf("the files of alice belong to %q", got)
	}
	if r := ansible("true", "ansible", "absent", "-m", "ping"); !strings.Contains(r.stdout, "UNREACHABLE") ||
		!strings.Contains(r.stdout, "not found") {
		t.Errorf("a container that does not exist: %v", r)
	}
}
