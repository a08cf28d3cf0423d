package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// result is what the demo measured; -o json prints it.
type result struct {
	LabSeconds   float64           `json:"lab_up_s"`
	Template     templateResult    `json:"template"`
	Create       createResult      `json:"create"`
	Wake         cluster.Wake      `json:"wake"`
	Relief       migrationResult   `json:"relief"`
	Migrations   []migrationResult `json:"moves"`
	Count        countReport       `json:"count"`
	SSHLines     int               `json:"ssh_lines"`
	SSHGapMS     float64           `json:"ssh_longest_gap_ms"`
	Clone        cloneResult       `json:"clone"`
	Agent        faultResult       `json:"agent_killed"`
	Leader       faultResult       `json:"leader_killed"`
	Destroyed    int               `json:"destroyed"`
	Consolidated []migrationResult `json:"consolidated"`
	Freed        []string          `json:"freed"`
	Failover     failoverResult    `json:"failover"`
	TotalSeconds float64           `json:"total_s"`
}

type templateResult struct {
	Bytes       int64   `json:"bytes"`
	BuildS      float64 `json:"build_s"`
	AgeSeconds  float64 `json:"age_s"` // of the cached tree; 0: built now
	SendSeconds float64 `json:"send_s"`
}

type createResult struct {
	Containers int     `json:"containers"`
	RunningS   float64 `json:"all_running_s"`
	MedianS    float64 `json:"median_s"`
	ServingS   float64 `json:"all_serving_s"`
}

type migrationResult struct {
	Container string  `json:"container"`
	From      string  `json:"from"`
	To        string  `json:"to"`
	Downtime  float64 `json:"downtime_ms"`
	Total     float64 `json:"total_ms"`
	Bytes     int64   `json:"bytes"`
	ClientGap float64 `json:"client_gap_ms,omitempty"` // the longest wait for one reply
	// increments acknowledged from the request to the end of the move
	Counted int64 `json:"counted,omitempty"`
}

func newMigrationResult(ct string, r cluster.MoveResult) migrationResult {
	return migrationResult{
		Container: ct, From: r.From, To: r.To, Downtime: r.DowntimeMS, Total: r.TotalMS, Bytes: r.Bytes,
	}
}

func (m migrationResult) String() string {
	return fmt.Sprintf("%s -> %s: downtime %s, %s sent, %s total", m.From, m.To, view.Millis(m.Downtime),
		cluster.Bytes(m.Bytes), view.Millis(m.Total))
}

type faultResult struct {
	Host       string  `json:"host"`
	Successor  string  `json:"successor,omitempty"`
	Seconds    float64 `json:"back_after_s"` // agent: answers again; leader: a create is accepted by the others
	Containers int     `json:"containers"`   // that kept running on the host meanwhile
}

type failoverResult struct {
	From    string  `json:"from"`
	To      string  `json:"to"`
	Seconds float64 `json:"serving_after_s"` // from the power failure
}

// view is the closing table.
func (r result) view() view.View {
	v := view.View{Header: []string{"STEP", "RESULT"}}
	add := func(what, format string, args ...any) {
		v.Rows = append(v.Rows, []string{what, fmt.Sprintf(format, args...)})
	}
	built := fmt.Sprintf("built in %.1f s", r.Template.BuildS)
	if r.Template.AgeSeconds > 0 {
		built = "cached, built " + ago(time.Duration(r.Template.AgeSeconds*float64(time.Second)))
	}
	add("lab with three hosts started", "%.1f s", r.LabSeconds)
	add("template, "+cluster.Bytes(r.Template.Bytes), "%s, uploaded in %.1f s", built, r.Template.SendSeconds)
	add(view.Count(r.Create.Containers, "container")+" created and running", "%.1f s total, median %.1f s",
		r.Create.RunningS, r.Create.MedianS)
	add("  all serving HTTP", "after %.1f s", r.Create.ServingS)
	add("sleeping container woken by a request", "%s", view.Millis(r.Wake.MS))
	add("host short of memory relieved", "%s", r.Relief)
	for i, m := range r.Migrations {
		add(fmt.Sprintf("migration %d, %s -> %s", i+1, m.From, m.To),
			"downtime %s, longest client wait %s, %s sent, %s total",
			view.Millis(m.Downtime), view.Millis(m.ClientGap), cluster.Bytes(m.Bytes), view.Millis(m.Total))
	}
	add("increments, one connection", "%d sent, %d acknowledged, %d in redis: %d lost, %d duplicated",
		r.Count.Sent, r.Count.Acked, r.Count.Counter, r.Count.Lost, r.Count.Duplicated)
	add("ssh session", "%d lines, complete and in order, longest gap %s", r.SSHLines, view.Millis(r.SSHGapMS))
	add("running system cloned with its memory", "%s running after %.1f s", view.Count(r.Clone.Clones, "clone"),
		r.Clone.Seconds)
	add("agent of "+r.Agent.Host+" killed", "restarted in %.1f s, %s kept running", r.Agent.Seconds,
		view.Count(r.Agent.Containers, "container"))
	add("leader "+r.Leader.Host+" killed", "%s took over, container created after %.1f s, %s kept running",
		r.Leader.Successor, r.Leader.Seconds, view.Count(r.Leader.Containers, "container"))
	var downtimes []string
	for _, m := range r.Consolidated {
		downtimes = append(downtimes, view.Millis(m.Downtime))
	}
	add("consolidation after destroying "+view.Count(r.Destroyed, "container"), "%s freed by %s, downtime %s",
		joinNames(r.Freed), view.Migrations(len(r.Consolidated)), strings.Join(downtimes, ", "))
	add(r.Failover.From+" powered off", "the container served HTTP on %s after %.1f s", r.Failover.To,
		r.Failover.Seconds)
	add("total, including lab removal", "%.1f s", r.TotalSeconds)
	return v
}

// median of some durations, in seconds; 0 of none.
func median(ds []time.Duration) float64 {
	if len(ds) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(ds))
	return (s[(len(s)-1)/2] + s[len(s)/2]).Seconds() / 2
}
