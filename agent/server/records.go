package server

import (
	"cmp"
	"iter"
	"maps"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// recordAPI serves the usage records.
type recordAPI struct{ state func() *state.State }

func (ra recordAPI) handlers() rpc.Handlers {
	serve := func(answer func(records, *http.Request) (any, error)) http.HandlerFunc {
		return rpc.JSON(func(r *http.Request) (any, error) {
			rs := records{ra.state(), rpc.CallerOf(r.Context()), time.Now()}
			if err := rs.checkProject(); err != nil {
				return nil, err
			}
			return answer(rs, r)
		})
	}
	return rpc.Handlers{
		api.RouteUsage: serve(func(rs records, r *http.Request) (any, error) {
			return rs.report(r.URL.Query().Get("month"))
		}),
		api.RouteUsageMonths: serve(func(rs records, _ *http.Request) (any, error) { return rs.months(), nil }),
	}
}

// records is the usage records that a caller sees at a time.
type records struct {
	state  *state.State
	caller rpc.Caller
	now    time.Time
}

// accounts yields each account, and whether its project was deleted. A project's user does not see those of an earlier
// project with the same name.
func (rs records) accounts() iter.Seq2[*billing.Account, bool] {
	return func(yield func(*billing.Account, bool) bool) {
		for a := range rs.state.UsageAccounts(rs.caller.Project, rs.now) {
			deleted := !a.BelongsTo(rs.state.Project(a.Project))
			if deleted && rs.caller.Confined {
				continue
			}
			if !yield(a, deleted) {
				return
			}
		}
	}
}

// checkProject accepts a deleted project that still has records, for its last invoice.
func (rs records) checkProject() error {
	if rs.state.Project(rs.caller.Project) != nil {
		return nil
	}
	for range rs.accounts() {
		return nil
	}
	return cluster.ErrNoProject(rs.caller.Project)
}

// span returns the first and the last month that have records.
func (rs records) span() (first, last billing.Month) {
	last = billing.MonthOf(rs.now.UnixMilli())
	return min(cmp.Or(rs.state.FirstUsageMonth(), last), last), last
}

// report returns the records of a month, or of the current one if text is empty.
func (rs records) report(text string) (out api.UsageReport, err error) {
	first, last := rs.span()
	month, err := billing.ParseMonth(cmp.Or(text, last.String()))
	if err != nil {
		return out, err
	}
	if month < first || month > last { // zeros would look like a month without usage
		return out, api.Errorf(api.CodeNotFound, "choose a month from "+first.String()+" to "+last.String(),
			"there are no usage records for %s", month)
	}
	out = api.UsageReport{
		Month: month.String(), From: month.Start(), To: (month + 1).Start(),
		Projects: []api.ProjectRecord{}, Containers: []api.ContainerRecord{},
	}
	if month == last {
		out.To = rs.now.UTC().Truncate(time.Millisecond)
	}
	type projectKey struct {
		name    string
		created int64
		deleted bool
	}
	projects := map[projectKey]*sum{}
	for a, deleted := range rs.accounts() {
		record := a.Record(month)
		if record == nil {
			continue
		}
		key := projectKey{cluster.ProjectName(a.Project), a.ProjectCreated, deleted}
		if projects[key] == nil {
			projects[key] = &sum{}
		}
		projects[key].add(record)
		var own sum
		own.add(record)
		c := api.ContainerRecord{
			Project: key.name, ProjectDeleted: deleted, ID: a.ID, Name: record.Name,
			Created: time.Unix(0, a.Created).UTC(), Origin: a.Origin.Container, UsageTotals: own.totals(),
		}
		if a.Destroyed {
			c.Destroyed = time.UnixMilli(a.Settled).UTC()
		}
		out.Containers = append(out.Containers, c)
	}
	slices.SortStableFunc(out.Containers,
		func(a, b api.ContainerRecord) int { return cmp.Compare(a.Project, b.Project) })
	for _, key := range slices.SortedFunc(maps.Keys(projects), func(a, b projectKey) int {
		return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.created, b.created))
	}) {
		out.Projects = append(out.Projects, api.ProjectRecord{
			Project: key.name, ProjectDeleted: key.deleted, Containers: projects[key].records,
			UsageTotals: projects[key].totals(),
		})
	}
	return out, nil
}

// months returns the sums of every month that has records, oldest first.
func (rs records) months() (out []api.MonthRecord) {
	first, last := rs.span()
	sums := make([]sum, last-first+1)
	for a := range rs.accounts() {
		for _, record := range a.Records {
			if record.Month >= first && record.Month <= last {
				sums[record.Month-first].add(record)
			}
		}
	}
	for i := range sums {
		out = append(out, api.MonthRecord{Month: (first + billing.Month(i)).String(), UsageTotals: sums[i].totals()})
	}
	return out
}

// sum adds up records. The reservations of many could overflow an integer, and a float is exact up to 8 PiB of traffic.
type sum struct {
	columns [billing.Columns]float64
	records int
}

func (s *sum) add(r *billing.Record) {
	for column, n := range r.Totals {
		s.columns[column] += float64(n)
	}
	s.records++
}

// totals converts the sum to the units of the API, with six decimal places.
func (s *sum) totals() api.UsageTotals {
	const hour = float64(time.Hour / time.Millisecond)
	in := func(column billing.Column, unit float64) float64 { return math.Round(s.columns[column]/unit*1e6) / 1e6 }
	return api.UsageTotals{
		RunningHours: in(billing.Running, hour), SleepingHours: in(billing.Sleeping, hour),
		SuspendedHours: in(billing.Suspended, hour), StoppedHours: in(billing.Stopped, hour),
		UnknownHours: in(billing.Unknown, hour), PendingHours: in(billing.Pending, hour),
		TrashHours:  in(billing.Trashed, hour),
		RAMGiBHours: in(billing.RAM, 1024*hour), CPUCoreHours: in(billing.CPU, 1000*hour),
		DiskGiBHours: in(billing.Disk, 1024*hour), CPUSeconds: in(billing.CPUTime, 1e6),
		OutsideInBytes: int64(s.columns[billing.OutsideIn]), OutsideOutBytes: int64(s.columns[billing.OutsideOut]),
		LocalInBytes: int64(s.columns[billing.LocalIn]), LocalOutBytes: int64(s.columns[billing.LocalOut]),
	}
}
