package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// readPlan reads the steps of a plan that was saved as JSON. It returns nil if file is empty.
func readPlan(file string) ([]cluster.Move, error) {
	if file == "" {
		return nil, nil
	}
	raw, err := os.ReadFile(file)
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "", "--plan: %v", err)
	}
	var op api.Operation
	if err := json.Unmarshal(raw, &op); err != nil || len(op.Steps) == 0 {
		return nil, api.Errorf(api.CodeUsage, "save one with 'vzcluster consolidate --dry-run -o json'",
			"--plan: %s does not contain a plan", file)
	}
	return op.Steps, nil
}

func planFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "dry-run", Aliases: []string{"n"}, Usage: "show the plan without running it"},
		&cli.BoolFlag{Name: "explain", Usage: "show the gain and the downtime of each migration"},
		&cli.BoolFlag{Name: "save", Usage: "save the plan for 'vzcluster plan approve' instead of running it"},
		&cli.BoolFlag{Name: "partial", Usage: "skip containers that cannot be migrated instead of refusing the plan"},
		&cli.BoolFlag{Name: "offline", Usage: "stop, copy and restart containers that cannot be live-migrated"},
		&cli.IntFlag{
			Name: "parallel", Value: api.DefaultParallel,
			Usage: fmt.Sprintf("run `N` migrations concurrently, 1 to %d", api.MaxParallel),
		},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
	}
}

// planRun describes how to create and report one kind of plan.
type planRun struct {
	cl              *client.Client
	name, emptyText string
	question        string // asked even if the plan is empty; "" selects the default question
	start           func(dry bool) (api.Operation, error)
	check           func(plan api.Operation) error // returns why the plan must be refused; may be nil
}

// runPlan shows the plan, asks for confirmation on a terminal, starts the plan and waits for it.
func runPlan(ctx context.Context, e *command.Env, c *cli.Context, p planRun) error {
	if n := c.Int("parallel"); n < 1 || n > api.MaxParallel {
		return command.Usagef(c, "--parallel must be between 1 and %d", api.MaxParallel)
	}
	plan, err := p.start(true)
	if err != nil {
		return err
	}
	var refused error
	if p.check != nil {
		refused = p.check(plan)
	}
	if c.Bool("dry-run") {
		return errors.Join(showPlan(e, c, plan, p, refused), refused)
	}
	if refused != nil {
		return refused
	}
	if c.Bool("save") {
		return savePlan(e, c, p)
	}
	if !plan.Empty() {
		if plan.Error != "" {
			e.Progressf("%s", plan.Error)
		}
		e.Preview(c, view.Plan(plan))
	}
	if err := confirmPlan(e, c, plan, p); err != nil {
		return err
	}
	op, err := p.start(false)
	if err != nil {
		return err
	}
	op, err = operation.FollowPlan(ctx, e, p.cl, op)
	if err != nil {
		return err
	}
	if err := showPlan(e, c, op, p, nil); err != nil {
		return err
	}
	return operation.Err(op, p.name)
}

// confirmPlan asks for confirmation if standard input is a terminal.
func confirmPlan(e *command.Env, c *cli.Context, plan api.Operation, p planRun) error {
	switch {
	case c.Bool("yes"), !e.IsTerminal(e.Stdin):
		return nil
	case p.question != "":
		return e.Ask("%s", p.question)
	case len(plan.Steps) > 0:
		return e.Ask("run %s?", view.Migrations(len(plan.Steps)))
	case !plan.Empty():
		return e.Ask("change %s?", view.Count(len(plan.Standbys), "standby"))
	}
	return nil
}

// showPlan prints a plan. For an empty plan it prints one sentence, or nothing if the caller reports refused.
func showPlan(e *command.Env, c *cli.Context, op api.Operation, p planRun, refused error) error {
	v := view.Plan(op)
	if c.Bool("explain") {
		v = view.ExplainedPlan(op)
		if command.HumanOutput(c) && len(op.Kept) > 0 {
			e.Progressf("%s", strings.TrimSpace(view.Skipped(op)))
		}
	}
	errorIsNote := c.Bool("dry-run") || op.Status == cluster.OpDone
	switch {
	case op.Empty() && refused != nil && command.HumanOutput(c):
		return nil
	case op.Empty():
		v.Text = cmp.Or(op.Error, p.emptyText) + "\n"
	case errorIsNote && refused == nil && op.Error != "":
		e.Progressf("%s", op.Error)
	}
	return e.Show(c, op, v)
}

// planRequest reads the flags that all plans have.
func planRequest(c *cli.Context, dry bool) api.PlanRequest {
	return api.PlanRequest{
		DryRun: dry, Save: c.Bool("save"), Partial: c.Bool("partial"), Offline: c.Bool("offline"),
		Parallel: c.Int("parallel"),
	}
}

// savePlan saves a plan, and prints it and how to approve it. The leader saves no plan that has nothing to do. A plan
// without migrations may still have work, such as the hook of a maintenance.
func savePlan(e *command.Env, c *cli.Context, p planRun) error {
	op, err := p.start(false)
	if err != nil {
		return err
	}
	if op.ID == "" {
		return showPlan(e, c, op, p, nil)
	}
	e.Progressf("saved plan %[1]s; "+
		"review it with 'vzcluster plan show %[1]s' and run it with 'vzcluster plan approve %[1]s'", op.ID)
	v := view.Plan(op)
	if c.Bool("explain") {
		v = view.ExplainedPlan(op)
	}
	return e.Show(c, op, v)
}
