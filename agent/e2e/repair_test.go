package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// repair powers a host off, changes its data_dir, and boots it.
func (k *kit) repair(host string, change func(dataDir string) error) {
	k.t.Helper()
	err := k.lab.PowerOff(k.t.Context(), host)
	if err == nil {
		err = change(filepath.Join(filepath.Dir(k.lab.Log(host)), "data"))
	}
	if err == nil {
		err = k.lab.Start(k.t.Context(), host)
	}
	if err != nil {
		k.t.Fatal(err)
	}
}

// awaitState waits until a container has a state, and returns the container.
func (k *kit) awaitState(name string, want cluster.ContainerState) (c api.Container) {
	k.t.Helper()
	k.waitFor(fmt.Sprintf("%s is %s", name, want), recoveryTimeout, func() error {
		if c = k.show(name); c.State != want {
			return fmt.Errorf("the state is %s: %s", c.State, c.Detail)
		}
		return nil
	})
	return c
}

// TestRepairsKeepData takes one host through two repairs. It has a running container with a volume and a snapshot, a
// suspended one and a stopped one.
func TestRepairsKeepData(t *testing.T) {
	k := ownLab(t, "repair", 2)
	k.ensureTemplate("busybox")
	volume := vzJSON[api.Volume](k, "volume", "create", "site")
	for name, flags := range map[string][]string{"web": {"--volume", "site:/srv"}, "asleep": nil, "idle": nil} {
		k.vz(append([]string{"run", name, "--template", "busybox", "--ram", "48M", "--host", "host2"}, flags...)...)
	}
	k.inside("web", "echo old >/data.txt; echo volume >/srv/data.txt")
	k.vz("snapshot", "create", "web", "before")
	k.inside("web", "echo new >/data.txt; sync")
	k.inside("asleep", "httpd -p 80")
	k.vz("suspend", "asleep")
	k.vz("stop", "idle", "--force")
	was := k.show("web")
	hasData := func(want string) {
		t.Helper()
		if got := k.inside("web", "cat /data.txt /srv/data.txt"); got != want+"\nvolume" {
			t.Errorf("web has %q, want %q and its volume", got, want)
		}
	}
	const containers = "/var/lib/vzcluster/containers"

	t.Log("the disk with the containers is not mounted at boot")
	k.repair("host2", func(data string) error { return os.Rename(data+"/containers", data+"/aside") })
	for _, name := range []string{"web", "asleep"} {
		if c := k.awaitState(name, cluster.Failed); !strings.Contains(c.Detail,
			fmt.Sprintf("%s/%d/", containers, c.ID)) {
			t.Errorf("%s has failed with %q", name, c.Detail)
		}
	}
	missing := []string{fmt.Sprintf("%s/%d/", containers, k.show("idle").ID)}
	for _, args := range [][]string{
		{"migrate", "idle", "host1"},
		{"snapshot", "create", "idle", "empty"},
		{"clone", "idle", "copy"},
		{"cp", "idle:/etc/passwd", t.TempDir()},
		{"cp", "/etc/passwd", "idle:/root/"},
		{"mount", "idle"},
		{"start", "idle"},
	} {
		k.mustFail(1, missing, args...)
	}
	k.vz("df")
	if out, _ := k.on("host2", "cd "+containers+" && ls -d [0-9]* volumes/* 2>/dev/null"); out != "" {
		t.Errorf("host2 has created %q", out)
	}

	t.Log("the disk is back, except for the volume")
	k.repair("host2", func(data string) error {
		return errors.Join(os.RemoveAll(data+"/containers"), os.Rename(data+"/aside", data+"/containers"),
			os.Rename(data+"/containers/volumes/"+volume.Source, data+"/containers/aside"))
	})
	k.awaitState("asleep", cluster.Suspended)
	k.awaitState("idle", cluster.Running)
	k.vz("df")
	path := containers + "/volumes/" + volume.Source
	k.mustFail(1, []string{path}, "start", "web")
	k.mustFail(1, []string{path}, "migrate", "web", "host1")
	k.on("host2", "mv "+containers+"/aside "+path)
	k.vz("start", "web")
	hasData("new")

	t.Log("the host is reinstalled, keeps its containers' files, and joins again")
	k.repair("host2", func(data string) error {
		k.waitFor("the removal lists what it drops, and asks", recoveryTimeout, func() error {
			r := k.try("host", "leave", "host2", "--force")
			if r.code != 2 || !strings.Contains(r.stderr, "asleep") || !strings.Contains(r.stderr, "site") {
				return fmt.Errorf("%v", r)
			}
			return nil
		})
		k.vz("host", "leave", "host2", "--force", "--yes")
		return errors.Join(os.RemoveAll(data+"/raft"), os.RemoveAll(data+"/identity"))
	})
	k.mustFail(1, []string{"lost with host host2"}, "run", "next", "--template", "busybox", "--volume", "site:/srv")
	k.vz("template", "rm", "busybox")
	if r := k.at("host2", nil, "join", k.peerAddress("host1"), "--token", k.token("host1").Token); r.code != 0 ||
		!strings.Contains(r.stdout+k.vz("status"), "4 orphans on host2") {
		t.Fatalf("join: %v\n%s", r, k.vz("status"))
	}
	if r := k.at("host2", nil, "doctor"); !strings.Contains(r.stdout, "vzcluster orphan ls") {
		t.Errorf("the doctor does not mention orphans: %v", r)
	}
	k.vz("template", "gc", "--older", "0s")
	k.vz("orphan", "rm", "--yes", "idle")
	k.vz("orphan", "adopt", "asleep")
	k.vz("resume", "asleep")
	k.inside("asleep", "pidof httpd")
	is := vzJSON[api.Container](k, "orphan", "adopt", "web")
	if is.ID != was.ID || is.Limits != was.Limits || address(is) != address(was) {
		t.Errorf("web was %+v, is %+v", was, is)
	}
	k.vz("start", "web")
	hasData("new")
	k.migrate("web", "host1")
	k.vz("snapshot", "switch", "-y", "web", "before")
	hasData("old")
	if left := vzJSON[[]api.Orphan](k, "orphan", "ls"); len(left) > 0 || strings.Contains(k.vz("status"), "orphan") {
		t.Errorf("there are still orphans: %+v", left)
	}
}
