package container

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/operation"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func migrateCommand() *cli.Command {
	return &cli.Command{
		Name: "migrate", Usage: "migrate a container to another host or storage pool", ArgsUsage: "CT [HOST]",
		Description: `Without HOST, the cluster chooses the target. With --selector or --all, omit CT; the
containers are migrated one at a time.

With --storage, the private layer, the snapshots and the volumes that no other container mounts
move to that storage pool. Without HOST, the container then stays on its host, and is frozen
while its memory is restored.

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
  vzcluster migrate web host2 --max-downtime 300ms
  vzcluster migrate web --storage fast`,
		Flags: append(command.SelectorFlags(),
			&cli.StringFlag{
				Name: "mode", DefaultText: "live",
				Usage: "migration `MODE`: live, post-copy, near-live, offline or auto",
			},
			&cli.StringFlag{Name: "storage", Usage: "move the container's disks to the storage pool `NAME`"},
			&cli.BoolFlag{Name: "offline", Usage: "same as --mode offline"},
			&cli.StringFlag{
				Name: "max-downtime",
				Usage: "do not migrate if the predicted downtime exceeds `DURATION`, such as 300ms; " +
					"abort if it is exceeded before the commit",
			},
			&cli.BoolFlag{
				Name: "force",
				Usage: "terminate processes that were started from outside, as by nsenter; " +
					"they exit with code 129 (137 if killed)",
			},
			&cli.BoolFlag{
				Name: "check-only", Usage: "only check whether a live migration is possible, and list what blocks it",
			},
		),
		Action: command.WithClient(0, 2, migrate),
	}
}

func migrate(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := migrateRequest(c)
	if err != nil {
		return err
	}
	if command.HasSelector(c) {
		return migrateSelected(ctx, e, c, cl, r)
	}
	ct := c.Args().First()
	if ct == "" {
		return command.CheckArgs(c, 1, 2)
	}
	if c.Bool("check-only") {
		v, err := cl.Preflight(ctx, ct, r)
		if err != nil {
			return err
		}
		return showPreflight(e, c, ct, v)
	}
	op, err := runMigration(ctx, e, c, cl, ct, r)
	if err != nil {
		return err
	}
	return showMigration(e, c, ct, op)
}

// runMigration migrates a container and waits for the result. If the user left the mode open and pre-copy cannot meet
// the downtime limit, it retries with post-copy where the settings allow that; the target has cached the layer. In mode
// auto it retries a failed dump or restore as a near-live migration.
func runMigration(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, ct string, r api.MigrateRequest,
) (api.Operation, error) {
	op, err := cl.Migrate(ctx, ct, r)
	if err == nil {
		printPreflightWarnings(e, op.Warnings)
		op, err = operation.FollowMigration(ctx, e, c, cl, ct, op)
	}
	if err != nil {
		return op, err
	}

	if op.CheckpointFailed && r.Mode == api.ModeAuto && r.MaxDowntimeMS == 0 {
		e.Progressf("live migration of %s failed; restarting it on %s instead: %s", ct, op.To, op.Error)
		r.Mode = cluster.ModeNearLive
		r.To = op.To
		return runMigration(ctx, e, c, cl, ct, r)
	}

	preCopyRefused := op.Refused && op.Kind == cluster.OpMigrate && op.Mode == cluster.ModeLive
	if !preCopyRefused || !r.LeaderChoosesMode() || r.MaxDowntimeMS == 0 {
		return op, nil
	}
	if s, err := cl.Settings(ctx); err != nil || !s.Automation.PostCopy {
		return op, nil
	}
	e.Progressf("%s; retrying with post-copy", op.Error)
	r.Mode = cluster.ModePostCopy
	r.To = op.To
	return runMigration(ctx, e, c, cl, ct, r)
}

// migrateSelected skips containers that are already on the target, so that repeating the command migrates the rest.
func migrateSelected(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, r api.MigrateRequest,
) error {
	if c.Bool("check-only") {
		return command.Usagef(c,
			"--check-only takes a single container; 'vzcluster ls -o wide' shows the result for all")
	}
	r.To = c.Args().First()
	return forSelected(ctx, e, c, cl, func(name string) (api.Container, error) {
		if ct, err := cl.Container(ctx, name); err != nil || hasArrived(ct, r) {
			return ct, err
		}
		op, err := runMigration(ctx, e, c, cl, name, r)
		if err == nil {
			err = migrationError(name, op)
		}
		if err != nil {
			return api.Container{}, err
		}
		return cl.Container(ctx, name)
	})
}

// hasArrived reports whether a container is on the host and in the storage pool that a request names.
func hasArrived(ct api.Container, r api.MigrateRequest) bool {
	if r.Storage == "" {
		return ct.Host == r.To
	}
	return ct.Host == cmp.Or(r.To, ct.Host) && cluster.StorageName(ct.Storage) == r.Storage
}

// migrateRequest builds and validates the request from the flags.
func migrateRequest(c *cli.Context) (api.MigrateRequest, error) {
	r := api.MigrateRequest{To: c.Args().Get(1), Mode: c.String("mode"), Force: c.Bool("force")}
	r.Storage = c.String("storage")
	if c.IsSet("storage") && r.Storage == "" {
		return r, command.Usagef(c, "--storage needs the name of a storage pool; 'vzcluster storage ls' shows them")
	}
	if c.IsSet("mode") && !slices.Contains(api.Modes(), r.Mode) {
		return r, command.Usagef(c, "--mode: invalid mode %q; use one of: %s", r.Mode, strings.Join(api.Modes(), ", "))
	}
	if c.Bool("offline") {
		if c.IsSet("mode") && r.Mode != cluster.ModeOffline {
			return r, command.Usagef(c, "--offline cannot be used with --mode %s", r.Mode)
		}
		r.Mode = cluster.ModeOffline
	}
	limit, err := maxDowntimeMS(c)
	r.MaxDowntimeMS = limit
	return r, err
}

// maxDowntimeMS returns the value of --max-downtime, or 0.
func maxDowntimeMS(c *cli.Context) (int64, error) {
	if !c.IsSet("max-downtime") {
		return 0, nil
	}
	d, err := flags.Value(c, "max-downtime", cluster.ParseDowntime)
	return d.Milliseconds(), err
}

// migrationError returns the error of a finished migration, or nil if it succeeded.
func migrationError(ct string, op api.Operation) error {
	if op.Refused {
		return api.Errorf(api.CodeRefused, "", "%s is still running on %s: %s", ct, op.From, view.Dash(op.Error))
	}
	if op.Status == cluster.OpAborted {
		hint := ""
		if strings.Contains(op.Error, "criu: ") {
			hint = "see the CRIU log with 'vzcluster operation log " + op.ID + "'"
		}
		return api.Errorf(api.CodeFailed, hint, "migration of %s was rolled back; it is still on %s: %s", ct, op.From,
			view.Dash(op.Error))
	}
	if op.Result != nil && op.Result.StartFailure != "" {
		return api.Errorf(api.CodeFailed, "", "%s is now on %s, but does not start: %s", ct, op.To,
			op.Result.StartFailure)
	}
	return operation.Err(op, "migration of "+ct)
}

// showMigration prints the result of a finished migration or returns its error.
func showMigration(e *command.Env, c *cli.Context, ct string, op api.Operation) error {
	if err := migrationError(ct, op); err != nil {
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
		e.Progressf("%s lost its memory in a failure and was restarted from its disk on %s", ct, r.To)
	}
	if r.OOMKills > 0 {
		e.Progressf("warning: the OOM killer killed %d of the processes in %s during the migration; check its services",
			r.OOMKills, ct)
	}
	if r.DroppedDatagrams > 0 {
		e.Progressf("dropped %d of the datagrams that %s had received but not read", r.DroppedDatagrams, ct)
	}
	v := view.MigrationResult(r)
	if c.String("output") == "wide" {
		v.Parts = []view.View{v, view.Phases(r)}
	} else {
		v.Text = migrationSummary(ct, r, op.Storage)
	}
	return e.Show(c, r, v)
}

// migrationSummary formats a migration's result as one line.
func migrationSummary(ct string, r cluster.MoveResult, storage string) string {
	to := view.Destination(r.From, r.To, storage)
	sent := ", " + cluster.Bytes(r.Bytes) + " sent"
	if r.From == r.To {
		sent = ""
	}
	if !view.HadDowntime(r) {
		return fmt.Sprintf("%s was migrated to %s (not running), %s total%s\n", ct, to, view.Duration(r.TotalMS), sent)
	}
	over := ""
	if r.From == r.To && r.PredictedMS > 0 {
		over = fmt.Sprintf(" (predicted: %s)", view.Millis(r.PredictedMS))
	}
	if r.MaxDowntimeMS > 0 && r.DowntimeMS > float64(r.MaxDowntimeMS) {
		over = fmt.Sprintf(" (the limit of %s was exceeded after the commit)", view.Millis(float64(r.MaxDowntimeMS)))
	}
	return fmt.Sprintf("%s: %s -> %s, downtime %s%s, %s total%s\n", ct, r.From, to, view.Downtime(r),
		over, view.Duration(r.TotalMS), sent)
}

// showPreflight prints a preflight result. It returns a refusal if the container cannot be live-migrated.
func showPreflight(e *command.Env, c *cli.Context, ct string, v api.PreflightResult) error {
	printPreflightWarnings(e, v.Warnings)
	out := view.View{Header: []string{"PROCESS", "UNIT", "BLOCKER", "FIX"}, Names: []string{v.To}}
	for _, b := range v.Blockers {
		out.Rows = append(out.Rows, []string{view.Dash(b.Process), view.Dash(b.Unit), b.What, view.Dash(b.Remedy)})
		if c.String("output") != "wide" {
			out.Prose += blockerText(b)
		}
	}
	if v.OK {
		to := ""
		if v.To != "" {
			to = " to " + v.To
		}
		if c.String("storage") != "" {
			to += " into storage pool " + c.String("storage")
		}
		out.Prose = fmt.Sprintf("%s can be live-migrated%s\n", ct, to)
		if v.Cost.Seconds > 0 {
			out.Prose += "predicted: " + view.Cost(v.Cost) + "\n"
		}
	}
	if v.Blockers == nil {
		v.Blockers = []api.Blocker{}
	}
	if err := e.Show(c, v, out); err != nil {
		return err
	}
	if !v.OK {
		return api.Errorf(api.CodeRefused, "", "%s cannot be live-migrated: %s", ct,
			view.Count(len(v.Blockers), "blocker"))
	}
	return nil
}

func printPreflightWarnings(e *command.Env, warnings []string) {
	for _, w := range warnings {
		e.Progressf("warning: %s", w)
	}
}

// blockerText formats a blocker and its fix as one line.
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
