package livecheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// result is the result of a check or a hop.
type result string

const (
	passed  result = "ok"
	failed  result = "failed"
	skipped result = "skipped" // nothing is known
)

// The checks that each host gets.
const (
	checkStart     = "start"
	checkDNS       = "dns"
	checkNetwork   = "network"
	checkMTU       = "mtu"
	checkPort      = "port"
	checkMigration = "migration"
)

func checkNames() []string {
	return []string{checkStart, checkDNS, checkNetwork, checkMTU, checkPort, checkMigration}
}

// verdict is a result with its explanation.
type verdict struct {
	Result result `json:"result"`
	Detail string `json:"detail,omitempty"`
	Remedy string `json:"remedy,omitempty"` // the next step
}

func pass(format string, args ...any) verdict {
	return verdict{Result: passed, Detail: fmt.Sprintf(format, args...)}
}

func fail(remedy, format string, args ...any) verdict {
	return verdict{Result: failed, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

func skip(remedy, format string, args ...any) verdict {
	return verdict{Result: skipped, Detail: fmt.Sprintf(format, args...), Remedy: remedy}
}

// check is one check of one host.
type check struct {
	Host string `json:"host"`
	Name string `json:"name"`
	verdict
}

// problem explains a check that did not pass, in one or two lines.
func (c check) problem() string {
	text := fmt.Sprintf("%s: %s %s: %s", c.Host, c.Name, c.Result.String(), c.Detail)
	if c.Remedy != "" {
		text += "\n  next: " + c.Remedy
	}
	return text
}

// hop is one live migration.
type hop struct {
	From string `json:"from"`
	To   string `json:"to"`
	verdict
	DowntimeMS float64 `json:"downtime_ms,omitempty"` // as 'vzcluster migrate' reports it
	// the longest wait of the TCP client for an answer, which includes its retransmissions
	ClientPauseMS float64 `json:"client_pause_ms,omitempty"`
}

// report is the output of the command.
type report struct {
	Network   string   `json:"network"`
	Passed    int      `json:"passed"`
	Failed    int      `json:"failed"`
	Skipped   int      `json:"skipped"`
	Checks    []check  `json:"checks"` // every check of every host, in the order of checkNames
	Hops      []hop    `json:"hops"`
	Leftovers []string `json:"leftovers"` // what the command could not remove, and why
}

// newReport returns a report in which all checks are skipped, so that only a recorded result can be a success.
func newReport(network string, hosts []api.Host) *report {
	r := &report{Network: network, Hops: []hop{}, Leftovers: []string{}}
	unchecked := skip("", "no test container ran there")
	for _, h := range hosts {
		for _, name := range checkNames() {
			r.Checks = append(r.Checks, check{Host: h.Name, Name: name, verdict: unchecked})
		}
	}
	r.Skipped = len(r.Checks)
	return r
}

func (r *report) find(host, name string) *check {
	return &r.Checks[slices.IndexFunc(r.Checks, func(c check) bool { return c.Host == host && c.Name == name })]
}

func (r *report) result(host, name string) result { return r.find(host, name).Result }

func (r *report) record(host, name string, v verdict) {
	counts := map[result]*int{passed: &r.Passed, failed: &r.Failed, skipped: &r.Skipped}
	c := r.find(host, name)
	*counts[c.Result]--
	*counts[v.Result]++
	c.verdict = v
}

// blameLost takes the hosts as they are after the checks. If one has gone down since its container started, it may have
// caused the failures of the others, so these count as skipped.
func (r *report) blameLost(now []api.Host) {
	var lost []string
	for _, h := range now {
		isStart := func(c check) bool { return c.Host == h.Name && c.Name == checkStart && c.Result == passed }
		if !h.Alive && slices.ContainsFunc(r.Checks, isStart) {
			lost = append(lost, h.Name)
		}
	}
	if len(lost) == 0 {
		return
	}
	for _, c := range r.Checks {
		if c.Result == failed && c.Name != checkStart {
			r.record(c.Host, c.Name, skip("", "%s went down meanwhile", strings.Join(lost, ", ")))
		}
	}
	for _, host := range lost {
		remedy := "run 'systemctl status vzcluster' there, and repeat the checks when it is back"
		r.record(host, checkStart, fail(remedy, "it went down during the checks"))
	}
}

// err returns the error that sets the exit code. Skipped checks are no error, unless nothing was checked.
func (r *report) err() error {
	var hosts []string
	for _, c := range r.Checks {
		if c.Result == failed {
			hosts = append(hosts, c.Host)
		}
	}
	switch {
	case len(hosts) > 0:
		return api.Errorf(api.CodeFailed, "", "checks failed on %s", strings.Join(slices.Compact(hosts), ", "))
	case len(r.Leftovers) > 0:
		return api.Errorf(api.CodeFailed, "run the command again to remove them", "test objects remain in the cluster")
	case r.Passed == 0:
		return api.Errorf(api.CodeNoFit, "", "nothing was checked, because no host can take a test container")
	}
	return nil
}

func (r *report) view() view.View {
	hosts := view.View{Header: strings.Fields("HOST " + strings.ToUpper(strings.Join(checkNames(), " ")))}
	for checks := range slices.Chunk(r.Checks, len(checkNames())) {
		row := []string{checks[0].Host}
		for _, c := range checks {
			row = append(row, c.Result.String())
		}
		hosts.Rows = append(hosts.Rows, row)
		hosts.Names = append(hosts.Names, row[0])
	}

	var hops view.View
	for _, h := range r.Hops {
		hops.Header = []string{"FROM", "TO", "RESULT", "DOWNTIME", "TCP CLIENT WAITED"}
		hops.Rows = append(hops.Rows,
			[]string{h.From, h.To, h.Result.String(), millis(h.DowntimeMS), millis(h.ClientPauseMS)})
	}

	summary := fmt.Sprintf("%d passed, %d failed, %d skipped in network %s\n", r.Passed, r.Failed, r.Skipped, r.Network)
	return view.View{Names: hosts.Names, Parts: []view.View{hosts, hops, {Prose: r.problems()}, {Prose: summary}}}
}

// problems explains each check that did not pass.
func (r *report) problems() string {
	var b strings.Builder
	for checks := range slices.Chunk(r.Checks, len(checkNames())) {
		if checks[0].Result != passed { // the other checks need a container
			checks = slices.DeleteFunc(slices.Clone(checks), func(c check) bool {
				return c.Name != checkStart && c.Result == skipped
			})
		}
		for _, c := range checks {
			if c.Result != passed {
				fmt.Fprintln(&b, c.problem())
			}
		}
	}
	for _, what := range r.Leftovers {
		fmt.Fprintln(&b, what)
	}
	return b.String()
}

// String returns the result for a table, in which a failure stands out.
func (r result) String() string {
	return cmp.Or(map[result]string{failed: "FAILED"}[r], string(r))
}

func millis(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return view.Millis(ms)
}
