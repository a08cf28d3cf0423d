package vm

import (
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/shadowtest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Every page survives migrations between separate kernels, while a workload changes its memory in every way.
func TestEveryPageSurvivesBetweenKernels(t *testing.T) {
	testenv.NeedLong(t)
	k := sharedLab(t)
	t.Log("Linux", k.on("host1", "uname -r"))
	program, err := os.Open(shadowtest.Build(t))
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	c := k.run("shadow", "busybox", "--ram", "512M")
	if _, err := k.try(program, "exec", c.Name, "--", "sh", "-c",
		"cat >/bin/shadow && chmod 755 /bin/shadow"); err != nil {
		t.Fatal(err)
	}
	k.inside(c.Name, shadowtest.Start)
	// The first check starts the children, so only the later migrations see pages that are shared since a fork.
	for range 3 {
		r := k.migrate(c.Name)
		t.Logf("predicted %.0f ms; %v", r.PredictedMS, r.Phases)
		k.inside(c.Name, shadowtest.Check+" && "+shadowtest.Resume)
	}
}
