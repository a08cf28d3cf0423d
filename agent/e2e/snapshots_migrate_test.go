package e2e

import (
	"fmt"
	"strings"
	"testing"
)

const (
	// 32 MiB in one file, 8 in small ones, and changes to the template.
	someFiles = `mkdir /data; cd /data; head -c 32m /dev/urandom >big; for i in $(seq 128); do head -c 64k /dev/urandom >f$i; done
		ln f100 linked; rm /etc/os-release; echo >>/etc/group; cp f1 /srv`
	fewChanges = `cd /data; echo %[1]d | dd of=big bs=1M seek=%[1]d conv=notrunc 2>/dev/null; rm f%[1]d; ` +
		`echo %[1]d >new%[1]d; chown %[1]d f99; echo %[1]d >>/srv/f1`
	allFiles = `cd /data; (cat * /etc/group /srv/f1; stat -c '%n %u %a %h %Y' *; ls /etc/os-release 2>&1) | sha256sum`
)

// TestSnapshotsMigrate checks that each snapshot is the same after its container has migrated.
func TestSnapshotsMigrate(t *testing.T) {
	k := ownLab(t, "snapshots", 2)
	k.vz("volume", "create", "data", "--size", "16M")
	k.run("web", "busybox", "--host", "host2", "--disk", "64M", "--cpus", "1", "--volume", "data:/srv")
	k.inside("web", someFiles)
	k.inside("web", "httpd -p 80; httpd -p 81")
	k.vz("set", "web", "--disk-soft", "30M", "--inodes-soft", "100", "--open-files-soft", "4", "--sockets-soft", "1")
	counted := k.vz("ubc", "web")
	k.waitFor("it is above four soft limits", recoveryTimeout, func() error {
		if told := k.vz("events", "web"); strings.Count(told, "above its soft limit") != 4 {
			return fmt.Errorf("%s\n%s", counted, told)
		}
		return nil
	})
	was := map[string]string{}
	for i := 1; i <= 2; i++ {
		name := fmt.Sprint("day", i)
		was[name] = k.inside("web", allFiles)
		k.vz("snapshot", "create", "web", name, fmt.Sprint("--memory=", i == 2))
		k.inside("web", fmt.Sprintf(fewChanges, i))
	}
	now := k.inside("web", allFiles)
	k.migrate("web", "host1")
	if k.inside("web", allFiles) != now {
		t.Error("it has other files")
	}
	for name, files := range was {
		k.vz("snapshot", "switch", "-y", "web", name)
		if k.inside("web", allFiles) != files {
			t.Errorf("%s has other files", name)
		}
	}
}
