package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestFromOneContainerToMany(t *testing.T) {
	k := ownLab(t, "many", 2)
	k.vz("volume", "create", "data", "--size", "32M")
	k.run("one", "busybox", "--host", "host1", "--disk", "100M", "--ram", "64M", "--volume", "data:/srv")
	k.inside("one", `mkdir -p /etc/ssh; echo secret >/etc/ssh/ssh_host_rsa_key; echo volume >/srv/note
		echo layer >/note; ln /note /link; chown 7:8 /note; rm $(which tac)`)
	const describe = "cat /note /srv/note; stat -c '%u:%g %h' /link; which tac; ls /etc/ssh"
	const want = "layer volume 7:8 2"
	ids := map[string]bool{k.inside("one", "cat /etc/machine-id"): true}
	check := func(made []api.Created) (hosts []string) {
		t.Helper()
		for _, c := range made {
			name := c.Project + "/" + c.Name
			got := strings.Join(strings.Fields(k.inside(name, describe+"; echo changed >/srv/note")), " ")
			id := k.inside(name, "cat /etc/machine-id")
			if got != want || ids[id] {
				t.Errorf("%s has %q and the machine ID %s, want %q and its own", name, got, id, want)
			}
			ids[id] = true
			hosts = append(hosts, c.Host)
		}
		return hosts
	}

	// A small layer is copied.
	hosts := check(vzJSON[[]api.Created](k, "clone", "one", "small", "--count", "3", "--start", "--label", "set=small"))
	if !slices.Contains(hosts, "host2") || k.show("small-3").Digest != k.show("one").Digest {
		t.Errorf("the clones are on %v, or have another template", hosts)
	}

	// A large one becomes a template without a name.
	sum := k.inside("one", "head -c 40000000 /dev/urandom >/large; md5sum /large")
	check(vzJSON[[]api.Created](k, "clone", "one", "large", "--count", "2", "--start", "--host", "host2", "--rm"))
	if disk := k.inside("large-2", "md5sum /large"); disk != sum || k.show("large-2").Digest == k.show("one").Digest {
		t.Errorf("the clone has the file %s, want %s in a template", disk, sum)
	}
	if all := vzJSON[[]api.Template](k, "template", "ls"); len(all) != 1 || len(k.show("one").Snapshots) != 0 {
		t.Errorf("the clones have left a snapshot or one of the templates %+v", all)
	}
	k.vz("migrate", "large-1", "host1")

	k.vz("project", "create", "other")
	check(vzJSON[[]api.Created](k, "clone", "large-1", "guest", "--to-project", "other", "--start",
		"--snapshot", k.snapshotWithNote("large-1")))

	k.vz("template", "create", "mine", "--from", "one")
	k.run("fresh", "mine", "--disk", "64M", "--ram", "64M")
	if got := k.inside("fresh", "md5sum /large; ls /etc/ssh /srv | grep -c '_key\\|note' || true"); !slices.Equal(
		strings.Fields(got), append(strings.Fields(sum), "0")) {
		t.Errorf("a container of the template has %q", got)
	}

	var parallel sync.WaitGroup
	for i := range 3 {
		parallel.Go(func() {
			if r := k.try("clone", "small-1", fmt.Sprint("job", i)); r.code != 0 {
				t.Error(r)
			}
		})
	}
	parallel.Wait()

	k.vz("snapshot", "create", "-l", "set=small", "start")
	k.inside("small-2", "touch /broken")
	k.vz("snapshot", "switch", "-y", "-l", "set=small", "start")
	k.inside("small-2", "test ! -e /broken")

	// The migration has not ended large-1.
	k.vz("stop", "large-2")
	k.vz("set", "small-3", "--expires", "1s")
	k.vz("run", "brief", "--template", "busybox", "--ram", "64M", "--disk", "64M", "--rm", "--", "true")
	k.try("run", "broken", "--template", "busybox", "--ram", "64M", "--disk", "64M", "--rm", "--", "false")
	k.waitFor("the trash", recoveryTimeout, func() error {
		var names []string
		for _, c := range vzJSON[[]api.Container](k, "trash", "ls") {
			names = append(names, c.Name)
		}
		if slices.Sort(names); !slices.Equal(names, []string{"brief", "broken", "large-2", "small-3"}) {
			return errors.New(strings.Join(names, " "))
		}
		return nil
	})
	if c := k.show("large-1"); c.State != cluster.Running {
		t.Errorf("after its migration, a container with --rm is %s", c.State)
	}
}

// snapshotWithNote takes a snapshot whose volume has the note of the original, and returns its name.
func (k *kit) snapshotWithNote(name string) string {
	k.inside(name, "echo volume >/srv/note")
	k.vz("snapshot", "create", name, "noted")
	k.inside(name, "echo later >/note")
	return "noted"
}
