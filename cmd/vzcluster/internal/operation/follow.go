package operation

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// pollInterval is the refresh interval of the progress line.
const pollInterval = 250 * time.Millisecond

// Follow waits for an operation to finish and calls saw for every state it observes, including the last.
func Follow(
	ctx context.Context, e *command.Env, cl *client.Client, op api.Operation, saw func(api.Operation),
) (api.Operation, error) {
	ask := func() (api.Operation, error) { return cl.Operation(ctx, op.ID, time.Second) }
	return poll(ctx, e, op, ask, saw)
}

func poll(
	ctx context.Context, e *command.Env, op api.Operation, ask func() (api.Operation, error), saw func(api.Operation),
) (api.Operation, error) {
	now := op
	for {
		saw(now)
		now.Progress = nil              // the result does not include it
		if now.Final() || op.ID == "" { // an operation with nothing to do may have no record
			return now, nil
		}
		asked := time.Now()
		next, err := ask()
		if err == nil && !next.Final() && time.Since(asked) < 100*time.Millisecond {
			err = e.Sleep(ctx, 200*time.Millisecond) // avoid a busy loop if the agent replies immediately
		}
		if err != nil {
			e.Progressf("the operation continues in the background; see 'vzcluster operation show %s'", op.ID)
			return now, err
		}
		now = next
	}
}

// FollowMigration waits for a migration and prints its progress: as one updating line on a terminal, otherwise as one
// line per stage. It prints nothing for machine-readable formats.
func FollowMigration(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, what string, op api.Operation,
) (api.Operation, error) {
	to := view.Destination(op.From, op.To, op.Storage)
	m := &progressLine{e: e, label: fmt.Sprintf("%s: %s -> %s", what, op.From, to), live: e.IsTerminal(e.Stderr)}
	return m.follow(ctx, c, cl, op, m.show)
}

// follow waits for an operation, calls saw unless the format is machine-readable, and erases the line at the end.
func (m *progressLine) follow(
	ctx context.Context, c *cli.Context, cl *client.Client, op api.Operation, saw func(api.Operation),
) (api.Operation, error) {
	if !command.HumanOutput(c) {
		saw = func(api.Operation) {}
	}
	op, err := poll(ctx, m.e, op, func() (api.Operation, error) {
		next, err := cl.Watch(ctx, op.ID, pollInterval)
		if err != nil {
			m.clear()
		}
		return next, err
	}, saw)
	m.clear()
	return op, err
}

// progressLine shows an operation's progress on stderr.
type progressLine struct {
	e       *command.Env
	label   string
	live    bool   // rewrite one line
	printed int    // stages
	last    string // line
}

func (m *progressLine) show(op api.Operation) {
	if op.Progress == nil {
		return
	}
	stages := op.Progress.Stages
	if m.live {
		if n := len(stages); n > 0 && !op.Final() {
			m.rewrite(m.label + ", " + view.Stage(stages[n-1]))
		}
		return
	}
	m.printed = min(m.printed, len(stages)) // another agent has taken over
	for _, s := range stages[m.printed:] {
		m.e.Progressf("%s, %s", m.label, s.Name)
	}
	m.printed = len(stages)
}

// lineWidth limits the line, because a wrapped line cannot be overwritten.
const lineWidth = 79

func (m *progressLine) rewrite(line string) {
	line = api.Printable(line)
	if text := []rune(line); len(text) > lineWidth {
		line = string(text[:lineWidth-1]) + "…"
	}
	if line != m.last {
		m.last = line
		fmt.Fprintf(m.e.Stderr, "\r%s\x1b[K", line)
	}
}

// clear erases the line.
func (m *progressLine) clear() {
	if m.last != "" {
		fmt.Fprint(m.e.Stderr, "\r\x1b[K")
		m.last = ""
	}
}

// Watch implements the watch subcommands: it follows the operation that the first argument names.
func Watch(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	op, err := cl.Operation(ctx, c.Args().First(), 0)
	if err != nil {
		return err
	}
	switch {
	case op.Kind.MovesDisks():
		op, err = FollowMigration(ctx, e, c, cl, fmt.Sprint(op.Container), op)
	case op.Backup != nil:
		op, err = FollowBackup(ctx, e, c, cl, op)
	default:
		op, err = FollowPlan(ctx, e, cl, op)
	}
	if err != nil {
		return err
	}
	if err := e.Show(c, op, view.Operation(op)); err != nil {
		return err
	}
	return Err(op, "operation "+op.ID)
}

// FollowPlan waits for a plan and prints each change of a step, with its downtime, and each pause.
func FollowPlan(ctx context.Context, e *command.Env, cl *client.Client, op api.Operation) (api.Operation, error) {
	seen := map[int]string{}
	waiting := ""
	paused := false
	ask := func() (api.Operation, error) { return cl.Watch(ctx, op.ID, time.Second) }
	return poll(ctx, e, op, ask, func(op api.Operation) {
		for i, s := range op.Steps {
			if s.Status == "" || seen[i] == s.Status {
				continue
			}
			seen[i] = s.Status
			result := ""
			if s.Status == string(cluster.OpDone) && s.Operation != "" {
				if m, err := cl.Operation(ctx, s.Operation,
					0); err == nil && m.Result != nil && view.HadDowntime(*m.Result) {
					result = ", downtime " + view.Downtime(*m.Result)
				}
			}
			if s.Reason != "" {
				result += ", " + s.Reason
			}
			e.Progressf("[%d/%d] %s: %s -> %s: %s%s", i+1, len(op.Steps), s.Name, s.From, s.To, s.Status, result)
		}
		if p := op.Progress; p != nil && len(p.Stages) > 0 && p.Stages[0].Name != waiting {
			waiting = p.Stages[0].Name
			e.Progressf("%s", waiting)
		}
		if op.Status == cluster.OpPaused && !paused {
			why := op.Error
			if resume := "'vzcluster plan resume " + op.ID + "'"; !strings.Contains(why, resume) {
				why = strings.TrimPrefix(why+"; continue it with "+resume, "; ")
			}
			e.Progressf("the plan is paused: %s\nUse another terminal, or press Ctrl-C; the plan stays as it is.", why)
		}
		paused = op.Status == cluster.OpPaused
	})
}

// Err returns the error of a failed or aborted operation, or nil. what names the operation.
func Err(op api.Operation, what string) error {
	if op.Status != cluster.OpFailed && op.Status != cluster.OpAborted {
		return nil
	}
	return api.Errorf(api.CodeFailed, "", "%s %s: %s", what, op.Status, view.Dash(op.Error))
}
