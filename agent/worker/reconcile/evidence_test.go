package reconcile

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestObjection(t *testing.T) {
	known, _, err := state.NewState().Apply(state.InitCluster{
		Settings: cluster.Settings{ID: "c", Pool: "10.0.0.0/24", PoolFirst: "10.0.0.10", PoolLast: "10.0.0.20"},
		Host:     cluster.Host{Name: "h1"},
	})
	if err != nil {
		t.Fatal(err)
	}
	type facts struct {
		c, later cluster.Container
		stored   cluster.OwnerRecord
		journals []string
	}
	for name, tc := range map[string]struct {
		change func(*facts)
		want   string
	}{
		"nothing": {func(*facts) {}, ""},
		"a later report": {
			func(f *facts) { f.later.State, f.later.Detail = cluster.Suspended, "its host went down" }, "",
		},
		"reads shared": {
			func(f *facts) { f.c.Mounts = []cluster.Mount{{Shared: true, ReadOnly: true}}; f.later = f.c }, "",
		},
		"writes shared": {
			func(f *facts) { f.c.Mounts = []cluster.Mount{{Shared: true}}; f.later = f.c }, "shared storage",
		},
		"ha":                  {func(f *facts) { f.c.RPOMS = 5000 }, "failed over"},
		"ha on the disk":      {func(f *facts) { f.stored.Settings.RPOMS = 5000 }, "failed over"},
		"ha later":            {func(f *facts) { f.later.RPOMS = 5000 }, "changed"},
		"locked":              {func(f *facts) { f.c.Operation = "op" }, "in progress"},
		"locked later":        {func(f *facts) { f.later.Operation = "op" }, "changed"},
		"an unknown journal":  {func(f *facts) { f.journals = []string{"op"} }, "in progress"},
		"never started":       {func(f *facts) { f.c.HasLayer = false }, "not been created"},
		"a newer layer":       {func(f *facts) { f.stored.Generation++ }, "ownership record"},
		"an older layer":      {func(f *facts) { f.stored.Generation-- }, "ownership record"},
		"an incoming layer":   {func(f *facts) { f.stored.Incoming = true }, "ownership record"},
		"a foreign layer":     {func(f *facts) { f.stored.Cluster = "other" }, "ownership record"},
		"gone later":          {func(f *facts) { f.later.ID++ }, "changed"},
		"back from elsewhere": {func(f *facts) { f.later.Generation += 2 }, "changed"},
		"stopped later":       {func(f *facts) { f.later.Desired = cluster.WantStopped }, "changed"},
		"readdressed later":   {func(f *facts) { f.later.Addresses = []string{"10.0.0.11/24"} }, "changed"},
	} {
		c := cluster.Container{
			ID: 101, Status: cluster.Status{
				Host: "h1", Generation: 2, Desired: cluster.WantRunning, State: cluster.Running, HasLayer: true,
			},
		}
		f := facts{c: c, later: c, stored: known.ContainerRecord(&c)}
		tc.change(&f)
		e := evidence{known, []map[int]*cluster.Container{{f.later.ID: &f.later}}, f.journals}
		if got := e.objection(&f.c, f.stored); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
