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
		"logs web --raw -n 0": "GET /v1/containers/web/logs?raw=1&tail=0",
	} {
		if r := f.Run(strings.Fields(args)...); r.Stdout != "boot\nlogin:" || f.Requests[len(f.Requests)-1] != want {
			t.Errorf("%s: %+v, asked %v", args, r, f.Requests)
		}
	}
}
