package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func migrateCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "migrate", Usage: "migrate a container to another host", ArgsUsage: "CT [HOST]",
		Description: `Without HOST, the cluster chooses the target. With --selector or --all, omit CT; the
containers are migrated one at a time.

If a migration fails before the commit, the container stays on the source host. It keeps
running, or is restarted from its disk if the failure damaged it.

Modes:
  live       copy memory and files while the container runs, then freeze it briefly
  post-copy  like live, but fetch most memory after the container resumes on the target;
             until that finishes, a failure of either host loses the container's memory
  near-live  copy files while the container runs, then restart it on the target
  offline    stop the container, copy it and start it on the target
  auto       like the default, but use near-live if a live migration is blocked or fails

The default is live. Post-copy is used instead if --max-downtime requires it and 'vzcluster
settings set --post-copy' allows it.

Example:
  vzcluster migrate web host2 --max-downtime 300ms`,
		Flags: append(manyFlags(),
			&cli.StringFlag{Name: "mode", DefaultText: "live", Usage: "migration `MODE`: live, post-copy, near-live, offline or auto"},
			&cli.BoolFlag{Name: "offline", Usage: "same as --mode offline"},
			&cli.StringFlag{Name: "max-downtime", Usage: "do not migrate if the predicted downtime exceeds `DURATION`, such as 300ms; abort if it is exceeded before the commit"},
			&cli.BoolFlag{Name: "force", Usage: "terminate exec sessions that block the migration; they exit with code 129 (137 if killed)"},
			&cli.BoolFlag{Name: "check-only", Usage: "only check whether a live migration is possible, and list what blocks it"},
		),
		Action: e.with(0, 2, e.migrate),
	}
}

func (e *env) migrate(ctx context.Context, c *cli.Context, cl *client.Client) error {
	r, err := migrateRequest(c)
	if err != nil {
		return err
	}
	if selecting(c) {
		return e.migrateSelected(ctx, c, cl, r)
	}
	ct := c.Args().First()
	if ct == "" {
		return countArgs(c, 1, 2)
	}
	if c.Bool("check-only") {
		v, err := cl.Check(ctx, ct, r)
		if err != nil {
			return err
		}
		return e.verdict(c, ct, v)
	}
	op, err := e.move(ctx, c, cl, ct, r)
	if err != nil {
		return err
	}
	return e.moved(c, ct, op)
}

// move carries a migration out. If the mode is free and the rounds have shown that a live one cannot keep the downtime, post-copy is
// tried where the cluster's settings allow it; the target has kept the layer for that. In mode auto a failed dump or restore is
// followed by a near-live migration.
func (e *env) move(ctx context.Context, c *cli.Context, cl *client.Client, ct string, r api.MigrateRequest) (api.Operation, error) {
	op, err := cl.Migrate(ctx, ct, r)
	if err == nil {
		op, err = e.followMove(ctx, c, cl, ct, op)
	}
	if err == nil && op.CheckpointFailed && r.Mode == api.ModeAuto && r.MaxDowntimeMS == 0 {
		e.progress("live migration of %s failed; restarting it on %s instead: %s", ct, op.To, op.Error)
		r.Mode, r.To = cluster.ModeNearLive, op.To
		return e.move(ctx, c, cl, ct, r)
	}
	if err != nil || !op.Refused || op.Mode != cluster.ModeLive || !r.Chooses() || r.MaxDowntimeMS == 0 {
		return op, err
	}
	if s, err := cl.Settings(ctx); err != nil || !s.Automation.PostCopy {
		return op, nil
	}
	e.progress("%s; retrying with post-copy", op.Error)
	r.Mode, r.To = cluster.ModePostCopy, op.To
	return e.move(ctx, c, cl, ct, r)
}

// migrateSelected leaves those alone that are where they should be, so that a repeat does the rest.
func (e *env) migrateSelected(ctx context.Context, c *cli.Context, cl *client.Client, r api.MigrateRequest) error {
	if c.Bool("check-only") {
		return usagef(c, "--check-only takes a single container; 'vzcluster ls -o wide' shows the result for all")
	}
	r.To = c.Args().First()
	return e.forSelected(ctx, c, cl, func(name string) (api.Container, error) {
		if ct, err := cl.Container(ctx, name); err != nil || ct.Host == r.To {
			return ct, err
		}
		op, err := e.move(ctx, c, cl, name, r)
		if err == nil {
			err = moveError(name, op)
		}
		if err != nil {
			return api.Container{}, err
		}
		return cl.Container(ctx, name)
	})
}

// migrateRequest reads the flags; what the agent would refuse is not asked for.
func migrateRequest(c *cli.Context) (api.MigrateRequest, error) {
	r := api.MigrateRequest{To: c.Args().Get(1), Mode: c.String("mode"), Force: c.Bool("force")}
	if c.IsSet("mode") && !slices.Contains(api.Modes(), r.Mode) {
		return r, usagef(c, "--mode: invalid mode %q; use one of: %s", r.Mode, strings.Join(api.Modes(), ", "))
	}
	if c.Bool("offline") {
		if c.IsSet("mode") && r.Mode != cluster.ModeOffline {
			return r, usagef(c, "--offline cannot be used with --mode %s", r.Mode)
		}
		r.Mode = cluster.ModeOffline
	}
	if c.IsSet("max-downtime") {
		d, err := flagValue(c, "max-downtime", parseDowntime)
		if err != nil {
			return r, err
		}
		r.MaxDowntimeMS = d.Milliseconds()
	}
	return r, nil
}

// moveError says why a migration has not moved its container.
func moveError(ct string, op api.Operation) error {
	if op.Status == cluster.OpAborted && op.Refused {
		return api.Errorf(api.CodeRefused, "", "%s is still running on %s: %s", ct, op.From, dash(op.Error))
	}
	if op.Status == cluster.OpAborted {
		hint := ""
		if strings.Contains(op.Error, "criu: ") {
			hint = "see the CRIU log with 'vzcluster operation log " + op.ID + "'"
		}
		return api.Errorf(api.CodeFailed, hint, "migration of %s was rolled back; it is still on %s: %s", ct, op.From, dash(op.Error))
	}
	return opError(op, "migration of "+ct)
}

// moved prints what a migration measured, or fails with its reason.
func (e *env) moved(c *cli.Context, ct string, op api.Operation) error {
	if err := moveError(ct, op); err != nil {
		return err
	}
	if op.Result == nil {
		return api.Errorf(api.CodeFailed, "", "%s was migrated to %s, but the operation has no result", ct, op.To)
	}
	r := *op.Result
	if r.Phases == nil {
		r.Phases = []cluster.Phase{} // [] in JSON, not null
	}
	if r.Restarted {
		e.progress("%s lost its memory in a failure and was restarted from its disk on %s", ct, r.To)
	}
	if r.OOMKills > 0 {
		e.progress("warning: the OOM killer killed %d of the processes in %s during the migration; check its services", r.OOMKills, ct)
	}
	v := resultView(r)
	if c.String("output") == "wide" {
		v.text = v.table() + "\n" + phaseView(r).table()
	} else {
		v.text = movedText(ct, r)
	}
	return e.show(c, r, v)
}

// movedText is a migration in one line.
func movedText(ct string, r cluster.MoveResult) string {
	if !hadBlackout(r) {
		return fmt.Sprintf("%s was migrated to %s (not running)\n", ct, r.To)
	}
	over := ""
	if r.MaxDowntimeMS > 0 && r.DowntimeMS > float64(r.MaxDowntimeMS) {
		over = fmt.Sprintf(" (the limit of %s was exceeded after the commit)", ms(float64(r.MaxDowntimeMS)))
	}
	return fmt.Sprintf("%s: %s -> %s, downtime %s%s, %s total, %s sent\n", ct, r.From, r.To, ms(r.DowntimeMS), over, long(r.TotalMS), cluster.Bytes(r.Bytes))
}

// verdict prints a preflight; a container that can't be moved is a refusal.
func (e *env) verdict(c *cli.Context, ct string, v api.Verdict) error {
	out := view{head: []string{"PROCESS", "UNIT", "BLOCKER", "FIX"}, names: []string{v.To}}
	for _, b := range v.Blockers {
		out.rows = append(out.rows, []string{dash(b.Process), dash(b.Unit), b.What, dash(b.Remedy)})
		if c.String("output") != "wide" {
			out.text += blockerText(b)
		}
	}
	if v.OK {
		to := ""
		if v.To != "" {
			to = " to " + v.To
		}
		out.text = fmt.Sprintf("%s can be live-migrated%s\n", ct, to)
	}
	for _, n := range v.Notes {
		if c.String("output") != "wide" {
			out.text += "note: " + n + "\n"
		}
	}
	if v.Blockers == nil {
		v.Blockers = []api.Blocker{}
	}
	if err := e.show(c, v, out); err != nil {
		return err
	}
	if !v.OK {
		return api.Errorf(api.CodeRefused, "", "%s cannot be live-migrated: %s", ct, number(len(v.Blockers), "blocker"))
	}
	return nil
}

// blockerText is a blocker and its remedy in one line.
func blockerText(b api.Blocker) string {
	text := b.What
	if b.Process != "" {
		who := "process " + b.Process
		if b.Unit != "" {
			who += " (" + b.Unit + ")"
		}
		text = who + ": " + strings.TrimPrefix(strings.TrimPrefix(text, "it "), "was ")
	}
	if b.Remedy != "" {
		text += "; " + b.Remedy
	}
	return text + "\n"
}
