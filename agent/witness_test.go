package agent_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func TestWitness(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	l.NoRuntime = map[string]bool{"small": true}
	ctx, first, witness := t.Context(), hosts[0], l.AddHost("small")
	_, err := witness.Init(ctx, api.InitRequest{})
	agenttest.WantError(t, err, api.CodeFailed, "no cgroups", "--witness")
	join := api.JoinRequest{Address: first.Config.Advertise, Token: first.JoinToken(time.Hour)}
	_, err = witness.Join(ctx, join)
	agenttest.WantError(t, err, api.CodeFailed, "no cgroups")
	join.Witness = true
	_, err = witness.Join(ctx, join)
	agenttest.Must(t, err)
	first.WaitForThreeVoters()
	witness.Stop()
	witness.Start()
	agenttest.Eventually(t, "the witness leads", func() error {
		leader := l.Leader()
		if leader == witness {
			return nil
		}
		leader.Stop()
		leader.Start()
		return fmt.Errorf("%s leads", leader.Config.Name)
	})
	agenttest.Eventually(t, "all hosts are up", func() error {
		st, err := witness.Status(ctx)
		for _, h := range st.Hosts {
			if !h.Alive || h.Witness != (h.Name == "small") || h.Witness != (h.Capacity == cluster.Resources{}) {
				return fmt.Errorf("got %+v", h)
			}
		}
		return err
	})

	template, err := witness.PutTemplate(ctx, "other", nil, strings.NewReader("another root"))
	if err != nil || len(template.Hosts) != 1 || template.Hosts[0] == "small" {
		t.Fatalf("the template that was uploaded to the witness is %+v: %v", template, err)
	}
	for i := range 4 {
		if c := witness.Run(fmt.Sprint("web", i), 64<<20); c.Host == "small" {
			t.Errorf("%s was placed on the witness", c.Name)
		}
	}
	_, err = witness.Create(ctx,
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Host: "small"})
	agenttest.WantError(t, err, api.CodeNoFit, "is a witness")
	_, err = witness.Migrate(ctx, "web0", api.MigrateRequest{To: "small"})
	agenttest.WantError(t, err, api.CodeNoFit, "is a witness")
	op, err := witness.Migrate(ctx, "web0", api.MigrateRequest{})
	agenttest.Must(t, err)
	witness.Finished(op.ID)
	if list, err := witness.Orphans(ctx); err != nil || len(list.Failed) > 0 {
		t.Errorf("the orphans are %+v: %v", list, err)
	}
	if result, err := witness.TemplateGC(ctx, api.CollectRequest{}); err != nil || len(result.Failed) > 0 {
		t.Errorf("template gc gives %+v: %v", result, err)
	}
	_, err = witness.Doctor(ctx)
	agenttest.Must(t, err)
	_, err = witness.Node().Store.Commit(ctx, state.SetHostState{Name: "small", State: cluster.HostParking})
	if err == nil || !strings.Contains(err.Error(), "is a witness") {
		t.Errorf("parking the witness gives %v", err)
	}
	_, err = first.Leave(ctx, "small", api.PlanRequest{})
	agenttest.Must(t, err)
	witness.WaitUntilLeft()
}
