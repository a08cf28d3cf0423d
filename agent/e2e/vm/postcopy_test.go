package vm

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// runWithBallast runs a container that uses 100 MiB of memory.
func (k *kit) runWithBallast(name string, flags ...string) api.Container {
	k.t.Helper()
	c := k.run(name, "busybox", append([]string{"--ram", "256M"}, flags...)...)
	k.installProgram(name, shared.ballast, ballastPort+" 100")
	k.checkBallast(c)
	return c
}

// The container resumes on another kernel before its memory has arrived, and the memory arrives intact.
func TestPostCopyBetweenKernels(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	c := k.runWithBallast("later")
	k.installProgram("later", shared.traffic, "serve :9000 /var/log/counter")
	client := k.count(address(c) + ":9000")
	live := k.migrate("later")
	client.waitForProgress()
	later := k.migrateWithMode(cluster.ModePostCopy, "later")
	client.waitForProgress()
	k.checkBallast(c)
	client.finish()
	if !slices.ContainsFunc(later.Phases, func(p cluster.Phase) bool { return p.Name == "post-copy" }) {
		t.Errorf("no memory has followed: %v", later.Phases)
	}
	// Only logged: one sample proves nothing.
	t.Logf("downtime: %.0f ms with post-copy, %.0f ms live", later.DowntimeMS, live.DowntimeMS)
}

// If the source is lost while memory is outstanding, the container is restarted from disk and reports that. The
// source's copy never runs again.
func TestSourceIsLostInPostCopy(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	target, source := k.lab.Machines()[0], k.lab.Machines()[1]
	const unit = "/run/systemd/system/vzcluster.service.d"
	k.on(target.Name, "mkdir -p /run/faults "+unit+`
		printf '[Service]\nExecStart=\nExecStart=/usr/bin/vzcluster agent --fault-dir /run/faults\n' > `+unit+`/faults.conf
		systemctl daemon-reload && systemctl restart vzcluster`)
	t.Cleanup(func() {
		if _, err := target.Run(context.Background(),
			"rm -r "+unit+" && systemctl daemon-reload && systemctl restart vzcluster", nil); err != nil {
			t.Error(err)
		}
	})
	for name, loss := range map[string]struct {
		happens func(context.Context) error
		ends    func(context.Context) error
	}{
		"it hangs":        {source.Pause, source.Unpause},
		"it has no power": {source.CutPower, func(ctx context.Context) error { return source.Reconnect(ctx, k.lab) }},
	} {
		t.Run(name, func(t *testing.T) {
			k := &kit{t, k.lab}
			k.waitForCluster()
			k.loseSource(source, target, loss.happens, loss.ends)
		})
	}
}

func (k *kit) loseSource(source, target *vm.Machine, happens, ends func(context.Context) error) {
	k.t.Helper()
	c := k.runWithBallast("torn", "--host", source.Name)
	k.on(target.Name, "echo hold > /run/faults/target.postcopy")
	moved := make(chan error, 1)
	go func() {
		_, err := k.try(nil, "migrate", "torn", target.Name, "--mode", cluster.ModePostCopy)
		moved <- err
	}()
	k.waitFor("it runs and lacks memory", func() error {
		if out := k.on(target.Name, "ls /run/faults"); out != "target.postcopy.reached" {
			return errors.New(out)
		}
		return nil
	})
	// The kernel kills frozen processes without thawing them. Any thaw would let the source's copy run.
	k.on(source.Name,
		fmt.Sprintf(`nohup sh -c 'while f=$(cat /sys/fs/cgroup/vz/%d/cgroup.freeze); do echo $f; sleep 0.05; `+
			`done' > /var/log/freezer 2>/dev/null </dev/null &`, c.ID))
	if err := happens(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
	k.on(target.Name, "rm /run/faults/target.postcopy.reached")
	k.waitFor("it is started from disk", func() error {
		c := vzJSON[api.Container](k, "show", "torn")
		if c.Host != target.Name || c.State != cluster.Running || c.Restarted != 1 || c.Operation != "" {
			return fmt.Errorf("the state is %s on %s, was restarted %d times, and %q has it locked", c.State, c.Host,
				c.Restarted, c.Operation)
		}
		return nil
	})
	if err := <-moved; err != nil {
		k.t.Error(err)
	}
	k.checkBallast(c)
	if err := ends(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
	k.waitFor("the source has cleaned up", func() error {
		if left := k.leftovers(source.Name, c.ID); left != "" {
			return errors.New(left)
		}
		return nil
	})
	if states := k.on(source.Name, "sort -u /var/log/freezer || true"); strings.Contains(states, "0") {
		k.t.Errorf("the source's copy has run")
	}
	if c := vzJSON[api.Container](k, "show", "torn"); c.Host != target.Name || c.State != cluster.Running ||
		c.Restarted != 1 {
		k.t.Errorf("afterwards it is %s on %s and was restarted %d times", c.State, c.Host, c.Restarted)
	}
}
