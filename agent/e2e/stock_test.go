package e2e

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/stocktest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestGuestMatchesStockDebian13(t *testing.T) {
	testenv.NeedLong(t)
	debianLab(t).compareWithStock(debian13)
}

func TestGuestMatchesStockDebian12(t *testing.T) {
	testenv.NeedLong(t)
	debianLab(t).compareWithStock(debian)
}

func (k *kit) compareWithStock(template string) {
	const name = stocktest.Hostname
	k.run(name, template, "--ram", "512M", "--cpus", "0")
	inside := func(script string) string { return k.inside(name, script) }
	comparison := stocktest.Start(k.t, "../../docs/guest-os.md", buildArchive(k.t, template), inside)

	k.migrate(name)
	comparison.CheckUnchanged("a migration")

	k.vz("sleep", name)
	k.vz("resume", name)
	comparison.CheckUnchanged("a sleep")

	k.vz("restart", name)
	comparison.CheckBoot("a restart")
}
