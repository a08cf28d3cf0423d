package plans_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// An agent restart during a migration does not fail the plan.
func TestInterruptedMigrationIsRetried(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	var faults atomic.Int64
	l.OnMigration = func(*cluster.Operation) string {
		if faults.Add(1) <= 2 {
			return "the source's agent was restarted"
		}
		return ""
	}
	l.Grow(2)
	h, ctx := l.Hosts[0], t.Context()
	for _, name := range []string{"web0", "web1", "web2"} {
		_, err := h.Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Host: "host1",
				Start: true,
			})
		agenttest.Must(t, err)
	}
	op, err := h.Drain(ctx, "host1", api.PlanRequest{Parallel: 2})
	agenttest.Must(t, err)
	if op = h.Finished(op.ID); op.Status != cluster.OpDone || op.Error != "" || len(op.Steps) != 5 {
		t.Errorf("the drain is %s: %s, with %d steps, want three and two once more", op.Status, op.Error, len(op.Steps))
	}
	if on := byHost(l); on["host1"] != 0 {
		t.Errorf("hosts have %v", on)
	}
}

// The drain finishes, reports the remaining containers, and leaves nothing locked.
func TestHostDiesDuringItsDrain(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t}
	held, release := make(chan struct{}, 10), make(chan struct{})
	l.OnMigration = func(op *cluster.Operation) string {
		held <- struct{}{}
		<-release
		return "its agent ends"
	}
	l.Grow(3)
	l.Hosts[0].WaitForThreeVoters()
	f, ctx := l.Followers(), t.Context()
	dead, alive := f[0], f[1]
	for i := range 3 {
		_, err := alive.Create(ctx,
			api.CreateRequest{
				Spec: cluster.Spec{
					Name: fmt.Sprintf("web%d", i), Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20},
				}, Host: dead.Config.Name, Start: true,
			})
		agenttest.Must(t, err)
	}
	op, err := alive.Drain(ctx, dead.Config.Name, api.PlanRequest{Parallel: 1})
	agenttest.Must(t, err)
	<-held // the first migration is in progress
	dead.Interrupt()
	op = alive.Finished(op.ID)
	close(release)
	dead.Stop()
	if op.Status != cluster.OpFailed || !strings.Contains(op.Error, "web0 stays: ") ||
		!strings.Contains(op.Error, "down") {
		t.Errorf("the drain is %s: %s", op.Status, op.Error)
	}
	for i := range 3 {
		c, err := alive.Container(ctx, fmt.Sprintf("web%d", i))
		agenttest.Must(t, err)
		if c.Host != dead.Config.Name || c.Operation != "" {
			t.Errorf("%s is on %s, operation %q", c.Name, c.Host, c.Operation)
		}
	}
	l.RemoveDeadHost(alive, dead)
}
