package criu

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// trace records when steps start, by the fake clock of synctest.
type trace struct {
	began   time.Time
	started sync.Map // name -> time.Duration
}

func tracedStep(name string, start, end phase, takes time.Duration, err error) step[*trace] {
	return step[*trace]{name, start, end, func(tr *trace) error {
		tr.started.Store(name, time.Since(tr.began))
		<-time.After(takes)
		return err
	}}
}

func TestStepsOverlapAsTheTableSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := &trace{began: time.Now()}
		r := newRunner(tr, []step[*trace]{
			tracedStep("above", 0, 1, 10, nil),
			tracedStep("between", 1, 1, 1, nil),
			tracedStep("below", 0, 1, 20, nil),
			tracedStep("long", 1, 3, 100, nil),
			tracedStep("last", 2, 2, 2, nil),
		})
		// CRIU may skip or repeat a notification.
		for _, c := range []struct {
			phase phase
			at    time.Duration
		}{{0, 0}, {2, 22}, {2, 22}, {3, 120}} {
			if err := r.reach(c.phase); err != nil || time.Since(tr.began) != c.at {
				t.Errorf("phase %d ended at %v, want %v: %v", c.phase, time.Since(tr.began), c.at, err)
			}
		}

		for name, want := range map[string]time.Duration{"above": 0, "below": 0, "between": 10, "last": 20} {
			if got, _ := tr.started.Load(name); got != want {
				t.Errorf("%s started at %v, want %v", name, got, want)
			}
		}
		if got := fmt.Sprint(r.times()); got != "[{above 10ns} {between 1ns} {below 20ns} {long 100ns} {last 2ns}]" {
			t.Error(got)
		}
	})
}

func TestFailedStepEndsTheTable(t *testing.T) {
	for _, start := range []phase{0, 1} { // in the background and in the foreground
		synctest.Test(t, func(t *testing.T) {
			tr := &trace{began: time.Now()}
			r := newRunner(tr, []step[*trace]{
				tracedStep("slow", 0, 2, 50, io.EOF),
				tracedStep("bad", start, 1, 1, unix.ENOSPC),
				tracedStep("never", 1, 1, 1, nil),
				tracedStep("never", 2, 2, 1, nil),
			})
			for _, p := range []phase{1, 2} {
				err := r.reach(p)
				if !errors.Is(err, unix.ENOSPC) || !strings.HasPrefix(err.Error(), `step "bad": `) {
					t.Errorf("phase %d: %v", p, err)
				}
				if time.Since(tr.began) != 50 {
					t.Errorf("phase %d ended at %v, and not with the slow step", p, time.Since(tr.began))
				}
			}

			if _, ran := tr.started.Load("never"); ran {
				t.Error("a step started after the failure")
			}
			if err := r.wait(); !errors.Is(err, io.EOF) || errors.Is(err, unix.ENOSPC) {
				t.Errorf("wait returned %v, want only the error of the slow step", err)
			}
		})
	}
}

// checkTable requires that finalStep starts after all other steps.
func checkTable[T any](t *testing.T, steps []step[T], finalStep string, lastPhase phase) {
	t.Helper()
	final := steps[len(steps)-1]
	if final.name != finalStep {
		t.Errorf("%q must be the last row", finalStep)
	}
	seen := map[string]bool{}
	for _, s := range steps {
		if s.start > min(s.end, final.start) || s.end > lastPhase {
			t.Errorf("%q cannot run from phase %d to %d", s.name, s.start, s.end)
		}
		if seen[s.name] {
			t.Errorf("two steps are named %q", s.name)
		}
		seen[s.name] = true
	}
}

func TestTablesOfSteps(t *testing.T) {
	checkTable(t, dumpSteps(), "release images", postDump)
	checkTable(t, restoreSteps(), "finish processes", restoreEnd)
	frozen := false
	for _, s := range restoreSteps() {
		frozen = frozen || s.name == "freeze"
		if s.start == preResume && !frozen {
			t.Errorf("%q starts before the freeze", s.name)
		}
		if s.end == preResume && s.name != "freeze" {
			t.Errorf("CRIU may ignore a failure of %q, which would also skip the freeze", s.name)
		}
	}
}
