package session

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestLogs(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteLogs: "boot\nlogin:"})
	for args, want := range map[string]string{
		"logs web": "GET /v1/containers/web/logs", "logs web -f": "GET /v1/containers/web/logs?follow=1",
	} {
		if r := f.Run(strings.Fields(args)...); r.Stdout != "boot\nlogin:" || f.Requests[len(f.Requests)-1] != want {
			t.Errorf("%s: %+v, asked %v", args, r, f.Requests)
		}
	}
}

// TestLogsStripPriorities also splits the log in the middle of a priority.
func TestLogsStripPriorities(t *testing.T) {
	log := "<30>systemd[1]: Hello.\n<6 <7>x\n\n<12>\na <30>b\n<3"
	f := newAgent(t, map[api.Route]any{api.RouteLogs: log})
	want := "systemd[1]: Hello.\n<6 <7>x\n\n\na <30>b\n<3"
	if r := f.Run("logs", "web"); r.Stdout != want {
		t.Errorf("got %q, want %q", r.Stdout, want)
	}
	if r := f.Run("logs", "web", "--raw"); r.Stdout != log {
		t.Errorf("raw: %q", r.Stdout)
	}
	var out strings.Builder
	w := &priorityFilter{w: &out, lineStart: true}
	for i := range log {
		if n, err := w.Write([]byte(log[i : i+1])); n != 1 || err != nil {
			t.Fatal(n, err)
		}
	}
	if err := w.flush(); err != nil || out.String() != want {
		t.Errorf("byte by byte: %q, %v", out.String(), err)
	}
}
