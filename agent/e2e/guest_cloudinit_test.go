package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const userData = `#cloud-config
users:
  - {name: ann, shell: /bin/bash, sudo: "ALL=(ALL) NOPASSWD:ALL"}
write_files:
  - {path: /etc/token, content: s3cr3t-token}
runcmd:
  - echo ran >>/var/runs
`

func TestGuestCloudInit(t *testing.T) {
	testenv.NeedLong(t)
	lab := ownLab(t, "cloud", 2)
	dir := t.TempDir()
	write := func(name, content string) string {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	file := write("user-data", userData)
	ranOnce := func(k *kit, name, when string) {
		k.t.Helper()
		k.waitForSystemd(name)
		if got := k.inside(name,
			"cloud-init status --wait --long >&2 && cat /var/runs && hostname"); got != "ran\n"+name {
			k.t.Errorf("%s, the runs and the hostname are %q", when, got)
		}
		if !strings.Contains(k.networkOf(name), address(k.show(name))) {
			k.t.Errorf("%s, the address is gone", when)
		}
	}

	lab.ensureTemplate("busybox")
	lab.mustFail(2, []string{"busybox does not run cloud-init", "debian-12-cloud"}, "run", "no", "--template",
		"busybox", "--user-data", file)

	t.Run("default template", func(t *testing.T) {
		k := &kit{t: t, lab: lab.lab}
		k.destroyAfter("web")
		k.vz("run", "web", "--user-data", file, "--cpus", "0", "--wait")
		if got := k.inside("web", "cat /var/runs; su ann -c 'sudo cat /etc/token'"); got != "ran\ns3cr3t-token" {
			t.Errorf("after run --wait, the files hold %q", got)
		}
		if got := k.inside("web",
			"su nobody -s /bin/sh -c 'grep -rls s3cr3t /var/lib/cloud /run/cloud-init /var/log'; true"); got != "" {
			t.Errorf("every user can read the secret in %s", got)
		}
		for _, args := range [][]string{
			{"show", "web", "-o", "json"},
			{"status", "-o", "json"},
			{"events", "-o", "json"},
			{"export", "web"},
			{"logs", "web"},
		} {
			if strings.Contains(k.vz(args...), "s3cr3t") {
				t.Errorf("%s prints the user data", args[0])
			}
		}
		const hostKey = "cat /etc/ssh/ssh_host_ed25519_key.pub"
		key := k.inside("web", hostKey)
		k.migrate("web")
		k.vz("restart", "web")
		ranOnce(k, "web", "after a migration and a restart")
		if k.inside("web", hostKey) != key {
			t.Error("the host key has changed")
		}
		k.destroyAfter("copy")
		k.vz("clone", "web", "copy")
		k.vz("start", "copy")
		ranOnce(k, "copy", "in a clone")
		if k.inside("copy", hostKey) == key {
			t.Error("the clone has the host key of the original")
		}
		k.vz("reinstall", "-y", "web")
		ranOnce(k, "web", "after a reinstall")
	})

	t.Run("manifest", func(t *testing.T) {
		k := &kit{t: t, lab: lab.lab}
		k.vz("template", "build", "managers", "--suite", debian13, "--include", managerPackages)
		k.destroyAfter("db")
		k.destroyAfter("early")
		manifest := write("site.yaml", "name: db\ntemplate: managers\ncpus: 0\nstate: stopped\nuser-data: user-data\n")
		k.vz("apply", "-f", manifest)
		k.vz("diff", "-f", manifest)
		k.vz("clone", "db", "early")
		k.vz("start", "db", "early")
		ranOnce(k, "db", "after apply")
		ranOnce(k, "early", "in a clone of a container that never ran")
		k.inside("db", "rm -r /var/lib/cloud/seed")
		k.vz("restart", "db")
		ranOnce(k, "db", "after the seed was deleted")
	})
}

// checkAdminTools checks the programs that every Debian template has.
func (k *kit) checkAdminTools(name string) {
	k.t.Helper()
	k.inside(name, `set -e; curl -V; test -s /etc/ssl/certs/ca-certificates.crt; editor --version; vi --version; less -V
		sudo -n true; python3 -c 'import json, ssl'; su nobody -s /bin/sh -c 'ping -c 1 127.0.0.1'`)
}

func TestGuestPingSurvivesMigration(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "ping", 2)
	k.vz("template", "build", "managers", "--suite", debian13, "--include", managerPackages)
	k.run("guest", "managers", "--ram", "512M", "--cpus", "0")
	k.waitForSystemd("guest")
	k.inside("guest", "systemd-run -q -u ping --uid nobody ping 127.0.0.1")
	k.migrate("guest")
	k.checkAdminTools("guest")
	k.inside("guest", "timeout 60 journalctl -f -n 0 -o cat -u ping | grep -m 1 'bytes from'")
}
