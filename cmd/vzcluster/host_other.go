//go:build !linux

package main

import (
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
)

// hostCommands returns hidden commands that explain why those of a host are missing.
func hostCommands() (all []*cli.Command) {
	for _, name := range []string{"agent", "demo", "doctor", "lab", "setup", "shutdown", "upgrade"} {
		all = append(all,
			&cli.Command{Name: name, Hidden: true, SkipFlagParsing: true, Action: func(*cli.Context) error {
				return api.Errorf(api.CodeUsage, "run it on a host", "'vzcluster %s' needs Linux", name)
			}})
	}
	return all
}

// diagnoseMachine returns nothing, because this system cannot be a host.
func diagnoseMachine(*cli.Context) (*api.Diagnostics, []error) { return nil, nil }

// addHint replaces the advice to start an agent, which this system cannot run.
func addHint(err error) error {
	if e := (*api.Error)(nil); errors.As(err, &e) && strings.HasSuffix(e.Message, contexts.Socket) {
		return api.Errorf(e.Code, "run 'vzcluster login URL'", "not logged in to a cluster")
	}
	return err
}
