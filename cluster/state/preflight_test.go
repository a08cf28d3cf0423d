package state

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func blocker(process, what string) cluster.Blocker {
	return cluster.Blocker{Process: process, What: what, Remedy: "stop it"}
}

func TestReportPreflight(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	found := cluster.NewPreflightResult([]cluster.Blocker{blocker("12 dockerd", "it has a BPF program open")})
	report := ReportPreflight{ID: 101, Host: "h1", Generation: 1, Result: found}
	if _, ct := apply[*cluster.Container](t, s, report); ct.Preflight != nil {
		t.Error("a container that does not run has a verdict")
	}
	s = must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running})
	s, ct := apply[*cluster.Container](t, s, report)
	if ct.Immovable() != "12 dockerd: it has a BPF program open; stop it" {
		t.Errorf("it says %q", ct.Immovable())
	}
	unchanged(t, s, report)
	if _, _, err := s.Apply(ReportPreflight{ID: 101, Host: "h2", Generation: 1}); err == nil {
		t.Error("another host could judge it")
	}
	for _, bad := range []cluster.PreflightResult{
		{Blockers: make([]cluster.Blocker, cluster.MaxBlockers+1)},
		{Blockers: []cluster.Blocker{blocker("", strings.Repeat("x", 10_000))}},
	} {
		if _, _, err := s.Apply(ReportPreflight{ID: 101, Host: "h1", Generation: 1, Result: bad}); err == nil {
			t.Error("a verdict without bounds was kept")
		}
	}
	if _, ct := apply[*cluster.Container](t, s,
		ReportPreflight{ID: 101, Host: "h1", Generation: 1, Result: cluster.NewPreflightResult(nil)}); ct.Preflight ==
		nil || ct.Immovable() != "" {
		t.Errorf("after all blockers were fixed: %+v", ct.Preflight)
	}
	if _, ct := apply[*cluster.Container](t, s,
		ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}); ct.Preflight != nil {
		t.Error("a stopped container keeps its verdict")
	}
}

func TestFailedDumpOutlastsLaterPreflights(t *testing.T) {
	s := must(t, must(t, NewState(), threeHosts()...), create(101, "h1"))
	migration := cluster.Operation{
		ID: "m", Container: 101, From: "h1", Migration: cluster.Migration{To: "h2"}, Generation: 1,
	}
	s = must(t, s, ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running},
		BeginMigration{Operation: migration},
		AbortMigration{Operation: "m", Reason: "why", CheckpointFailure: "the dump failed: why"})
	clean := ReportPreflight{ID: 101, Host: "h1", Generation: 1, Result: cluster.NewPreflightResult(nil)}
	unchanged(t, s, clean)
	if ct := s.Container(101); !strings.Contains(ct.Immovable(), "the dump failed: why") ||
		!ct.Preflight.Same(clean.Result) {
		t.Errorf("after the failure the verdict is %+v", ct.Preflight)
	}
	migration.ID = "again"
	s = must(t, s, BeginMigration{Operation: migration}, CommitMigration{Operation: "again"})
	if why := s.Container(101).Immovable(); why != "" {
		t.Errorf("after a migration it is still immovable: %s", why)
	}
}
