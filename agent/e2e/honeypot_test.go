package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestGuideOfAHoneypot(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedPrograms(t, "tcpdump")
	k := ownLab(t, "pot", 2)
	k.vz("template", "build", debian, "--include", recipes[debian].packages)
	k.run("neighbor", "busybox")
	dir := k.runGuide("honeypot.md",
		"--wait", "--wait --host host2", // the commands go to host1
		"rm /usr/bin/who", "rm /usr/bin/who; echo loot >/run/lock/.x",
		// The rollback must also undo the guide's way to cut the intruder off.
		"vzcluster snapshot switch",
		`vzcluster set pot --firewall "deny else" --firewall "deny out else" && vzcluster snapshot switch`)
	const pot = "trap/pot"

	for file, words := range map[string][]string{
		"attempts.json": {`"192.0.2.9:25"`, `"169.254.1.53:53"`},
		"changes.txt":   {"added -rwsr-xr-x", "/var/tmp/.sh", "deleted -rwxr-xr-x", "/usr/bin/who"},
		"sample":        {"ELF"},
		"run/lock/.x":   {"loot"},
	} {
		text := singleSpaced(k.readFile(filepath.Join(dir, file)))
		for _, word := range words {
			if !strings.Contains(text, word) {
				t.Errorf("%s lacks %q: %.2000s", file, word, text)
			}
		}
	}
	if changes := k.readFile(filepath.Join(dir, "changes.txt")); strings.Contains(changes, " /run/") {
		t.Errorf("the host's files look like the intruder's:\n%s", changes)
	}
	k.inside(pot, "test -e /usr/bin/who -a ! -e /var/tmp/.sh")
	k.waitFor("an answer from the honeypot", recoveryTimeout, func() error {
		banner, _ := k.on("outside", "echo | busybox nc -w 2 "+k.lab.Address("host1")+" 2222")
		if !strings.HasPrefix(banner, "SSH-") {
			return errors.New(banner)
		}
		return nil
	})

	// The targets count what arrives, because a packet can get out without getting an answer.
	const watch = `nft -f - <<END
		table inet watch {
			chain arrived { type filter hook prerouting priority -400; meta l4proto { tcp, udp } th dport 53 counter; }
		}
END`
	const arrived = "nft list table inet watch | grep -o 'packets [0-9]*'"
	if out, code := k.on("host2", watch); code != 0 {
		t.Fatal(out)
	}
	targets := []string{
		"10.66.0.1", "169.254.1.53", k.lab.Address("host2"), k.lab.Address("outside"), address(k.show("neighbor")),
	}
	escape := fmt.Sprintf(`for to in %s; do for by in udp tcp; do
		timeout 1 bash -c "echo secret >/dev/$by/$to/53" & done; done; wait`, strings.Join(targets, " "))
	k.inside(pot, escape)
	k.inside(pot, "ip addr add 10.66.0.99/24 dev eth0; ip route replace default via 10.66.0.1 src 10.66.0.99; "+escape)
	if got, _ := k.on("host2", arrived); got != "packets 0" {
		t.Errorf("%s have left the honeypot", got)
	}
	k.vz("firewall", "policy", pot, "--out", "allow")
	k.inside(pot, escape)
	if got, _ := k.on("host2", arrived); got == "packets 0" {
		t.Error("the host counts no packets even without the firewall")
	}
	k.vz("firewall", "policy", pot, "--out", "deny")

	k.vz("--project", "trap", "clone", "pot", "study", "--snapshot", "evidence", "--start")
	k.inside("trap/study", "test -u /var/tmp/.sh")
	if c := k.show("trap/study"); c.Firewall == nil || c.Firewall.Out != cluster.Deny || len(c.Ports) > 0 {
		t.Errorf("the clone of the evidence has the firewall %+v and the ports %v", c.Firewall, c.Ports)
	}

	// The capture has outlasted the suspend and the rollback.
	k.vz("migrate", pot, "host1", "--offline")
	k.waitFor("the end of the capture", recoveryTimeout, func() error {
		if log := k.readFile(filepath.Join(dir, "capture.log")); !strings.Contains(log, "another host") {
			return errors.New(log)
		}
		return nil
	})
	file, err := os.Open(filepath.Join(dir, "pot.pcap"))
	testenv.Must(t, err)
	defer file.Close()
	tcpdump := exec.Command("tcpdump", "-n", "-r", "-")
	tcpdump.Stdin = file
	packets, err := tcpdump.Output()
	testenv.Must(t, err)
	for _, word := range []string{"evil.example", "> 192.0.2.9.25", ".22: Flags [S]", "SSH-2.0", "IP 10.66.0.99."} {
		if !strings.Contains(string(packets), word) {
			t.Errorf("the capture lacks %q:\n%.4000s", word, packets)
		}
	}
}

// An overlay keeps a changed file with several names in its index, where a reader of the upper directory misses it.
func TestChangesAndTemplatesSeeEveryNameOfAFile(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "changes", 1)
	k.run("model", "busybox", "--disk", "64M")
	k.inside("model", "mkdir -p /srv/dir; cd /srv; echo good | tee one same dir/file; ln one two")
	k.vz("template", "create", "linked", "--from", "model")
	k.run("victim", "linked", "--disk", "64M")
	k.vz("snapshot", "create", "victim", "clean")
	k.inside("victim", "cd /srv; echo evil >one; touch -r same one; rm one; mv dir moved")
	// A path beyond PATH_MAX must not prevent the list of other directories.
	k.inside("victim", `mkdir /deep; cd /; n=$(printf %0250d 0)
		for i in $(seq 20); do mkdir up; mv deep up/$n; mv up deep; done`)
	k.vz("snapshot", "create", "victim", "broken")

	want := []string{
		"deleted /srv/dir", "deleted /srv/dir/file", "added /srv/moved", "added /srv/moved/file", "deleted /srv/one",
		"changed /srv/two",
	}
	check := func(flags ...string) {
		t.Helper()
		var got []string
		for _, f := range vzJSON[api.Changes](k, append([]string{"changes", "victim", "/srv"}, flags...)...).Files {
			got = append(got, f.Change+" "+f.Path)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%v: got %q, want %q", flags, got, want)
		}
	}
	check()
	check("--since", "clean", "--snapshot", "broken")
	if r := k.try("changes", "victim"); r.code != 1 || !strings.Contains(r.stderr, "too deep") {
		t.Errorf("a list without the deep files exits with %d: %s", r.code, r.stderr)
	}
	k.inside("victim", "cd /; for i in $(seq 10); do mv deep/* up; rmdir deep; mv up deep; done")
	k.vz("stop", "victim")
	check("--since", "clean")

	k.vz("template", "create", "broken", "--from", "victim")
	k.run("heir", "broken", "--disk", "64M")
	if got := k.inside("heir", "cat /srv/two"); got != "evil" {
		t.Errorf("the template has %q", got)
	}
	if mounts, _ := k.on("host1", "grep /work/[0-9] /proc/$(cat /run/lab/agent.pid)/mounts"); mounts != "" {
		t.Errorf("copies are still mounted:\n%s", mounts)
	}
}
