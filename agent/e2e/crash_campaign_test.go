package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// campaign runs many fault cases in its own labs, in an order that depends on the seed. An ordinary test run takes a
// sample. In a long run, all cases run as far as time allows, in several labs at once.
type campaign[T fmt.Stringer] struct {
	name    string
	rounds  int // how often each case runs
	sample  int // number of cases in an ordinary test run
	lab     func(t *testing.T, name string) *crashLab
	runCase func(c *crashLab, what T) (outcome string)
}

// failed is the outcome of a case that found a bug.
const failed = "failed"

// run runs the cases and returns how often each outcome occurred.
func (g campaign[T]) run(t *testing.T, cases []T) map[string]int {
	t.Helper()
	requireLab(t)
	b := newProgressLog(t, g.name)
	turns := g.pendingRuns(b, cases, testenv.Only(t))
	until, labs := time.Now().Add(sampleTime), 1
	if testenv.Long() {
		until, labs = time.Now().Add(testenv.Duration(t, time.Hour)), 6
	}
	all := len(turns)
	var mu sync.Mutex
	next := func(take bool) (caseRun[T], int, bool) {
		mu.Lock()
		defer mu.Unlock()
		if len(turns) == 0 || time.Now().After(until) {
			return caseRun[T]{}, 0, false
		}
		first, n := turns[0], all-len(turns)
		if take {
			turns = turns[1:]
		}
		return first, n, true
	}
	work := func(t *testing.T, name string) {
		c := g.lab(t, name)
		for what, n, more := next(true); more; what, n, more = next(true) {
			g.runOne(c, b, what, fmt.Sprintf("%s %d of %d", g.name, n, all))
		}
	}
	t.Run("labs", func(t *testing.T) {
		for n := range labs {
			t.Run(fmt.Sprint(n), func(t *testing.T) {
				t.Parallel()
				for again := range maxLabs { // replace a lab that a failure has left broken
					if _, _, more := next(false); more {
						t.Run("", func(t *testing.T) { work(t, fmt.Sprintf("%s%d%d", g.name, n, again)) })
					}
				}
			})
		}
	})
	if len(turns) > 0 {
		shared.mu.Lock()
		defer shared.mu.Unlock()
		shared.incomplete = append(shared.incomplete,
			fmt.Sprintf("%s: %d of %d cases did not run; %s", g.name, len(turns), all, b.resumeHint()))
	}
	t.Logf("%s: %v", g.name, b.outcomes)
	return b.outcomes
}

// maxLabs limits how often a broken lab is replaced.
const maxLabs = 8

// caseRun is one case in one round.
type caseRun[T fmt.Stringer] struct {
	round int
	what  T
}

func (t caseRun[T]) String() string { return fmt.Sprintf("%d\t%s", t.round, t.what) }

// pendingRuns lists the cases that have not passed yet. A case's position does not depend on the other cases, so a run
// with the same seed can be resumed even if a rare failpoint was not reached this time.
func (g campaign[T]) pendingRuns(b *progressLog, cases []T, only *regexp.Regexp) (all []caseRun[T]) {
	for _, what := range cases {
		for round := range max(1, g.rounds) {
			next := caseRun[T]{round, what}
			if only.MatchString(what.String()) && !b.passed[next.String()] {
				all = append(all, next)
			}
		}
	}
	place := func(t caseRun[T]) uint64 {
		h := fnv.New64a()
		fmt.Fprintf(h, "%d %s", b.seed, t)
		return h.Sum64()
	}
	slices.SortFunc(all, func(x, y caseRun[T]) int {
		return cmp.Or(cmp.Compare(x.round, y.round), cmp.Compare(place(x), place(y)))
	})
	if !testenv.Long() {
		all = all[:min(len(all), g.sample)]
	}
	return all
}

// runOne runs one case and records its outcome.
func (g campaign[T]) runOne(c *crashLab, b *progressLog, what caseRun[T], name string) {
	from, outcome := time.Now(), failed
	c.subtest(func() { outcome = g.runCase(c, what.what) })
	took := time.Since(from).Seconds()
	fmt.Printf("%s, %s: %s, %.1f s\n", name, what.what, outcome, took)
	b.record(c.t, what.String(), outcome, took)
	if outcome == failed {
		c.healAll()
		c.waitForOutcome("after a failed case", stableTime)
	}
}

// progressLog records the cases that ran with a seed, so that an interrupted run can be resumed.
type progressLog struct {
	seed     uint64
	file     string // empty: nothing is stored
	mu       sync.Mutex
	passed   map[string]bool // cases that passed
	outcomes map[string]int
}

// newProgressLog opens out/crash/<seed>-<name>. An ordinary run stores nothing.
func newProgressLog(t *testing.T, name string) *progressLog {
	t.Helper()
	b := &progressLog{seed: testenv.Seed(t), passed: map[string]bool{}, outcomes: map[string]int{}}
	if !testenv.Long() {
		return b
	}
	dir := testenv.Path("out/crash")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	b.file = filepath.Join(dir, fmt.Sprintf("%d-%s", b.seed, name))
	old, err := os.ReadFile(b.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(old)) {
		if f := strings.Split(strings.TrimSpace(line), "\t"); len(f) == 4 {
			b.passed[f[0]+"\t"+f[1]] = f[2] != failed
		}
	}
	maps.DeleteFunc(b.passed, func(_ string, healthy bool) bool { return !healthy })
	return b
}

// resumeHint explains how to run the remaining cases.
func (b *progressLog) resumeHint() string {
	if b.file == "" {
		return "'make test-long' runs all cases"
	}
	return fmt.Sprintf("'make test-long SEED=%d' runs them", b.seed)
}

func (b *progressLog) record(t *testing.T, what, outcome string, seconds float64) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.outcomes[outcome]++
	if b.file == "" {
		return
	}
	f, err := os.OpenFile(b.file, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := fmt.Fprintf(f, "%s\t%s\t%.1f\n", what, outcome, seconds); err != nil {
		t.Fatal(err)
	}
}
