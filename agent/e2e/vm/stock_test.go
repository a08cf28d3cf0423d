package vm

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/stocktest"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Only separate kernels have different boot IDs, and only cgroup v2 gives systemd its controllers.
func TestGuestMatchesStockBetweenKernels(t *testing.T) {
	testenv.NeedLong(t)
	const name, suite = stocktest.Hostname, "debian-13"
	k := sharedLab(t)
	archive, err := template.Build(t.Context(), suite, template.BuildOptions{Include: []string{"cron"}})
	if err != nil {
		t.Fatal(err)
	}
	k.vz("template", "import", suite, archive)
	k.run(name, suite, "--ram", "256M", "--host", "host1")
	inside := func(script string) string {
		// A boot keeps an emulated host busy for longer than the timeouts of the agent and of D-Bus.
		k.waitFor("the container's host responds", func() error {
			_, err := k.try(nil, "exec", name, "--", "true")
			return err
		})
		return k.inside(name, "export SYSTEMD_BUS_TIMEOUT=300\n"+script)
	}
	comparison := stocktest.Start(t, "../../../docs/guest-os.md", archive, inside)

	k.migrate(name)
	comparison.CheckUnchanged("a migration")

	k.vz("sleep", name)
	k.vz("resume", name)
	comparison.CheckUnchanged("a sleep")

	k.vz("restart", name, "--timeout", "4m")
	comparison.CheckBoot("a restart")
}
