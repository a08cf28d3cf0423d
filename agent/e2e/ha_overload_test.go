package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// limitCPU gives a host of the lab a number of milliseconds of CPU time in every 100.
func (k *kit) limitCPU(host string, ms int) {
	k.t.Helper()
	group := filepath.Join("vzlab-"+k.lab.Name(), host)
	file := filepath.Join(cgroup.DefaultRoot, group, "cpu.max")
	if _, err := os.Stat(file); err != nil {
		file = filepath.Join(cgroup.DefaultRoot, "cpu", group, "cpu.cfs_quota_us")
	}
	if err := os.WriteFile(file, fmt.Append(nil, ms*1000), 0); err != nil {
		k.t.Fatal(err)
	}
}

// A host with 0.15 cores starts 30 containers and imports templates, beside busy programs of its own.
func TestHAOverloadedHostKeepsItsLeases(t *testing.T) {
	testenv.NeedLong(t)
	runAlone(t)
	const host, old, added = "host2", 10, 30
	k := ownLab(t, "overload", 3)
	k.ensureTemplate("busybox")
	run := func(name string, count int) []string {
		return []string{
			"run", "--name", name, "--count", fmt.Sprint(count), "--host", host, "--ha",
			"--template", "busybox", "--ram", "16M", "--cpus", "0", "--disk", "64M",
		}
	}
	waitProtected := func(count int) {
		k.waitFor("all containers run and have a standby", failoverTimeout, func() error {
			all := vzJSON[[]api.Container](k, "ls")
			for _, c := range all {
				if c.Host != host {
					t.Fatalf("%s has failed over to %s", c.Name, c.Host)
				}
				if c.State != cluster.Running || !c.HA.Ready || c.HA.Failover.Pending() || len(all) != count {
					return fmt.Errorf("%s, one of %d, is %s with %+v", c.Name, len(all), c.State, c.HA)
				}
			}
			return nil
		})
	}
	k.vz(run("old", old)...)
	waitProtected(old)
	archive := filepath.Join(t.TempDir(), "root.tar")
	k.vz("exec", "old-1", "--", "sh", "-c", "head -c 16000000 /dev/urandom > /bin/noise")
	if err := os.WriteFile(archive, []byte(k.vz("exec", "old-1", "--", "tar", "-C", "/", "-c", "bin", "sbin")),
		0o600); err != nil {
		t.Fatal(err)
	}

	k.limitCPU(host, 15)
	var load sync.WaitGroup
	background := func(at string, args ...string) {
		load.Go(func() {
			if out, err := k.command(t.Context(), at, args...).CombinedOutput(); err != nil {
				t.Errorf("vzcluster %s: %v: %s", strings.Join(args, " "), err, out)
			}
		})
	}
	defer load.Wait()
	background("host1", run("new", added)...)
	for i := range 8 {
		background(host, "template", "import", fmt.Sprint("t", i), archive)
	}
	k.on(host, "for i in 1 2 3 4 5 6 7 8; do timeout 45 sh -c 'while :; do :; done' & done; wait")
	k.limitCPU(host, 100)
	load.Wait()
	waitProtected(old + added)

	log, err := os.ReadFile(k.lab.Log(host))
	if fences := strings.Count(string(log), "fenced a container"); err != nil || fences > 0 {
		t.Errorf("%s fenced containers %d times (%v)", host, fences, err)
	}
	if got := k.inside("new-1", "cut -d' ' -f19 /proc/1/stat /proc/self/stat"); got != "0\n0" {
		t.Errorf("init and a command in a container have the nice values %q", got)
	}
}
