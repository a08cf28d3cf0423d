package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func Operation(o api.Operation) View {
	parts := []View{{Fields: []string{
		"id", o.ID, "kind", string(o.Kind), "status", string(o.Status), "target", operationTarget(o), "mode", o.Mode,
		"part of", o.Parent,
		"stage", currentStage(o), "started", Time(o.Started), "duration", operationDuration(o), "reason", o.Why,
		"current host", maintenanceProgress(o), "frees", strings.Join(o.Freed, ", "), "error", o.Error,
		"pause", o.PauseNote(),
	}}}
	if !o.Empty() {
		parts = append(parts, ExplainedPlan(o), View{Prose: Skipped(o)})
	}
	if o.Backup != nil {
		parts = append(parts, BackupResult(o), View{Prose: strings.Join(append(BackupNotes(o), ""), "\n")})
	}
	if r := o.Result; r != nil {
		parts = append(parts, MigrationResult(*r), Phases(*r))
	}
	return View{Names: []string{o.ID}, Parts: parts}
}

// currentStage returns the stage of an unfinished migration.
func currentStage(op api.Operation) string {
	if op.Final() {
		return ""
	}
	return lastStage(op.Progress)
}

func Phases(r cluster.MoveResult) View {
	v := View{Header: []string{"PHASE", "TIME"}}
	for _, p := range r.Phases {
		v.Rows = append(v.Rows, []string{p.Name, Millis(p.MS)})
	}
	return v
}

// Skipped lists the containers that a plan does not migrate.
func Skipped(op api.Operation) string {
	if len(op.Kept) == 0 {
		return ""
	}
	return "not migrated:\n  " + strings.Join(op.Kept, "\n  ") + "\n"
}

// maintenanceProgress returns the current host and stage of a rolling maintenance.
func maintenanceProgress(o api.Operation) string {
	if o.Maintenance == nil {
		return ""
	}
	return fmt.Sprintf("%s, %d of %s: %s", o.Maintenance.Hosts[o.Maintenance.CurrentHost], o.Maintenance.CurrentHost+1,
		Count(len(o.Maintenance.Hosts), "host"), o.Maintenance.Stage)
}

func Operations(ops []api.Operation) View {
	v := View{
		Header: []string{"ID", "KIND", "STATUS", "TARGET", "STARTED", "DETAIL", "DURATION"}, WideColumns: 1,
		Optional: []string{"STARTED"}, CutLast: true,
	}
	for _, o := range ops {
		v.Names = append(v.Names, o.ID)
		v.Rows = append(v.Rows,
			[]string{
				o.ID, string(o.Kind), string(o.Status), operationTarget(o), Time(o.Started), Dash(o.Error),
				operationDuration(o),
			})
	}
	return v
}

// operationTarget describes what an operation acts on.
func operationTarget(o api.Operation) string {
	if job := o.Backup; job != nil {
		return cmp.Or(job.Name, job.Target)
	}
	switch o.Kind {
	case cluster.OpMigrate, cluster.OpMoveStorage:
		return fmt.Sprintf("%d %s -> %s", o.Container, o.From, Destination(o.From, o.To, o.Storage))
	case cluster.OpClone:
		return fmt.Sprintf("%d to %d", cmp.Or(o.Task.Source, o.Container), o.Task.Clone)
	case cluster.OpSnapshot, cluster.OpSwitch, cluster.OpDropSnapshot, cluster.OpReinstall, cluster.OpClones:
		return strings.TrimSpace(fmt.Sprintf("%d %s", o.Container, o.Task.Snapshot))
	case cluster.OpMount, cluster.OpUnmount:
		return fmt.Sprintf("%d %s", o.Container, strings.Join(o.Task.Paths, ", "))
	case cluster.OpDrain:
		return fmt.Sprintf("%s, %s", o.Host, Migrations(len(o.Steps)))
	}
	return Migrations(len(o.Steps))
}

// Destination names the host and the storage pool of a migration, as far as they change.
func Destination(from, to, storage string) string {
	if storage == "" {
		return to
	}
	if to == "" || to == from {
		return "storage pool " + storage
	}
	return "storage pool " + storage + " on " + to
}

func Migrations(n int) string { return Count(n, "migration") }

func operationDuration(o api.Operation) string {
	if o.Ended.IsZero() {
		return "-"
	}
	return o.Ended.Sub(o.Started).Round(time.Millisecond).String()
}

// Plan lists the steps of a plan, with their data and duration if it has a prediction.
func Plan(o api.Operation) View {
	v := View{Header: []string{"STEP", "CONTAINER", "FROM", "TO", "STATUS", "REASON"}, Optional: []string{"STEP"}}
	for i, m := range o.Steps {
		v.Names = append(v.Names, m.Name)
		why := m.Why
		if m.Reason != "" {
			why = m.Reason
		}
		v.Rows = append(v.Rows, []string{strconv.Itoa(i + 1), m.Name, m.From, m.To, Dash(m.Status), why})
	}
	for _, m := range o.Standbys {
		v.Rows = append(v.Rows, []string{"-", "standby of " + m.Name, m.From, cmp.Or(m.To, "none"), "-", m.Why})
	}
	addPrediction(&v, o, 4, "COST", func(m cluster.Move) string { return Cost(m.Cost) })
	return v
}

// ExplainedPlan is like Plan, with each migration's gain and downtime.
func ExplainedPlan(o api.Operation) View {
	v := Plan(o)
	addPrediction(&v, o, 5, "DOWNTIME", func(m cluster.Move) string {
		switch {
		case m.Cost.DowntimeMS == 0:
			return "-"
		case m.Cost.Assumed:
			return Millis(m.Cost.DowntimeMS) + " (assumed)"
		}
		return Millis(m.Cost.DowntimeMS)
	})
	addPrediction(&v, o, 4, "GAIN", func(m cluster.Move) string {
		if m.Gain <= 0 {
			return "-"
		}
		return fmt.Sprintf("%.0f points", m.Gain)
	})
	return v
}

// addPrediction inserts a column in the table of a plan, unless no step has a cost.
func addPrediction(v *View, o api.Operation, at int, title string, cell func(cluster.Move) string) {
	if !slices.ContainsFunc(o.Steps, func(m cluster.Move) bool { return m.Cost != (cluster.MoveCost{}) }) {
		return
	}
	v.Header = slices.Insert(v.Header, at, title)
	for i := range v.Rows {
		text := "-" // a standby
		if i < len(o.Steps) {
			text = cell(o.Steps[i])
		}
		v.Rows[i] = slices.Insert(v.Rows[i], at, text)
	}
}

// Cost formats the predicted data and duration of a migration.
func Cost(c cluster.MoveCost) string {
	if c == (cluster.MoveCost{}) {
		return "-"
	}
	return fmt.Sprintf("%s in %s", cluster.Bytes(c.Bytes), Duration(c.Seconds*1000))
}

func MigrationResult(r cluster.MoveResult) View {
	v := View{Header: []string{"FROM", "TO", "MODE", "DOWNTIME", "TOTAL", "BYTES"}, Names: []string{r.To}}
	downtime := "-"
	if HadDowntime(r) {
		downtime = Downtime(r)
	}
	v.Rows = [][]string{{r.From, r.To, r.Mode, downtime, Millis(r.TotalMS), cluster.Bytes(r.Bytes)}}
	return v
}

// Downtime formats the downtime of a migration. For a restart, it also says what the figure covers. It adds a
// longer wait of the writes.
func Downtime(r cluster.MoveResult) string {
	if waited := r.WriteWaitMS; waited > 0 {
		r.WriteWaitMS = 0
		return fmt.Sprintf("%s (before it, writes waited %s)", Downtime(r), Millis(float64(waited)))
	}
	t := r.Restart
	if t == nil {
		return Millis(r.DowntimeMS)
	}
	format := "%s (shutdown %s, transfer %s, boot %s)"
	if r.DowntimeIsPartial() {
		format = "at least %s (shutdown %s, transfer %s, first %s of the boot)"
	}
	return fmt.Sprintf(format, Duration(r.DowntimeMS), Duration(t.ShutdownMS), Duration(t.TransferMS),
		Duration(t.BootMS))
}

// HadDowntime reports whether a migration had any downtime. A stopped container has none.
func HadDowntime(r cluster.MoveResult) bool { return r.DowntimeMS > 0 }

// Stage formats a migration stage with the amount sent.
func Stage(s cluster.Stage) string {
	switch {
	case s.Of > 0:
		return fmt.Sprintf("%s, %s of %s", s.Name, mebibytes(min(s.Bytes, s.Of)), mebibytes(s.Of))
	case s.Bytes > 0:
		return fmt.Sprintf("%s, %s", s.Name, mebibytes(s.Bytes))
	}
	return s.Name
}

// mebibytes formats bytes in a fixed unit, which suits a changing counter.
func mebibytes(n int64) string { return fmt.Sprintf("%d MiB", (n+1<<20-1)>>20) }

// lastStage formats the latest stage, or returns "".
func lastStage(p *cluster.Progress) string {
	if p == nil || len(p.Stages) == 0 {
		return ""
	}
	return Stage(p.Stages[len(p.Stages)-1])
}
