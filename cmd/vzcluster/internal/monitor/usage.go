package monitor

import (
	"context"
	"encoding/csv"
	"fmt"
	"io"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func usageCommand() *cli.Command {
	return &cli.Command{
		Name: "usage", Usage: "show the monthly usage records for billing",
		Description: `Months are calendar months in UTC. The current month and the 13 before it are kept, also for
destroyed containers. CPU time and traffic are up to five minutes old.

RUNNING is in hours. RAM, CORES and DISK are reservations multiplied by hours, in GiB or
cores. IN and OUT are the traffic with networks outside network.near in agent.yaml.

-o wide, -o json and -o csv add the other states and the local traffic.

Example:
  vzcluster usage --project acme --month 2026-12 -o csv`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "month", Usage: "show `MONTH`, such as 2026-12", DefaultText: "the current month"},
			&cli.BoolFlag{Name: "totals", Usage: "show one row for each project instead of each container"},
		},
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				if c.IsSet("month") && c.String("month") == "" { // a script would bill the wrong month
					return command.Usagef(c, "--month is empty; give the year and the month, such as 2026-12")
				}
				report, err := cl.Usage(ctx, c.String("month"))
				if err != nil {
					return err
				}
				asCSV := c.String("output") == "csv"
				totals := c.Bool("totals")
				switch {
				case asCSV && totals:
					return writeCSV(e.Stdout, report.Month, report.Projects)
				case asCSV:
					return writeCSV(e.Stdout, report.Month, report.Containers)
				case totals:
					report.Containers = []api.ContainerRecord{}
					return e.Show(c, report, projectRecordsView(report.Projects))
				}
				return e.Show(c, report, containerRecordsView(report.Containers))
			}),
	}
}

// recordsView returns a table whose columns are the given ones, followed by those of totalsRow.
func recordsView(columns ...string) view.View {
	return view.View{
		Header: append(columns, "RUNNING", "RAM", "CORES", "DISK", "CPU TIME", "IN", "OUT",
			"SLEEPING", "SUSPENDED", "STOPPED", "UNKNOWN", "PENDING", "TRASH", "LOCAL IN", "LOCAL OUT"),
		WideColumns: 8, Optional: []string{"CORES", "DISK", "RAM", "CPU TIME", "IN"},
	}
}

func totalsRow(t api.UsageTotals) []string {
	hours := func(h float64) string { return strconv.FormatFloat(h, 'f', 2, 64) }
	return []string{
		hours(t.RunningHours), hours(t.RAMGiBHours), hours(t.CPUCoreHours), hours(t.DiskGiBHours),
		fmt.Sprintf("%.0fs", t.CPUSeconds), cluster.Bytes(t.OutsideInBytes), cluster.Bytes(t.OutsideOutBytes),
		hours(t.SleepingHours), hours(t.SuspendedHours), hours(t.StoppedHours), hours(t.UnknownHours),
		hours(t.PendingHours), hours(t.TrashHours), cluster.Bytes(t.LocalInBytes), cluster.Bytes(t.LocalOutBytes),
	}
}

func containerRecordsView(records []api.ContainerRecord) view.View {
	v := recordsView("ID", "NAME", "PROJECT")
	for _, r := range records {
		v.Names = append(v.Names, cluster.Qualify(r.Project, r.Name))
		v.Rows = append(v.Rows, append([]string{strconv.Itoa(r.ID), r.Name, projectLabel(r.Project, r.ProjectDeleted)},
			totalsRow(r.UsageTotals)...))
	}
	return v
}

func projectRecordsView(records []api.ProjectRecord) view.View {
	v := recordsView("PROJECT", "CONTAINERS")
	for _, r := range records {
		v.Names = append(v.Names, r.Project)
		v.Rows = append(v.Rows, append([]string{projectLabel(r.Project, r.ProjectDeleted), strconv.Itoa(r.Containers)},
			totalsRow(r.UsageTotals)...))
	}
	return v
}

func projectLabel(name string, deleted bool) string {
	if deleted {
		return name + " (deleted)"
	}
	return name
}

// writeCSV writes a header and one line for each record. The columns are the month and the JSON fields of T.
func writeCSV[T any](w io.Writer, month string, records []T) error {
	lines := [][]string{{"month"}}
	fields := [][]int{}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			lines[0] = append(lines[0], name)
			fields = append(fields, f.Index)
		}
	}
	for _, r := range records {
		line := []string{csvCell(month)}
		for _, index := range fields {
			line = append(line, csvCell(reflect.ValueOf(r).FieldByIndex(index).Interface()))
		}
		lines = append(lines, line)
	}
	return csv.NewWriter(w).WriteAll(lines)
}

// csvCell formats a value. It puts an apostrophe before text that a spreadsheet would run as a formula.
func csvCell(value any) string {
	switch v := value.(type) {
	case string:
		if v = api.Printable(v); strings.IndexAny(strings.TrimSpace(v), "=+-@") == 0 {
			return "'" + v
		}
		return v
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	case time.Time:
		if v.IsZero() {
			return ""
		}
		return v.UTC().Format(time.RFC3339)
	}
	return fmt.Sprint(value)
}
