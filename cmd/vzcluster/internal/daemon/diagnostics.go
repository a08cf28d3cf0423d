package daemon

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/diagnostics"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// recentLog returns a function that reads the agent's log: from the journal if the agent writes to it, and otherwise
// from tail.
func recentLog(tail *diagnostics.Tail) func(context.Context) string {
	return func(ctx context.Context) string {
		// Every descendant of a service inherits JOURNAL_STREAM, also the agent of a lab.
		if stream := os.Getenv("JOURNAL_STREAM"); stream != "" && stream == diagnostics.StreamID(os.Stderr) {
			if text, err := diagnostics.Journal(ctx); err == nil {
				return text
			}
		}
		return tail.String()
	}
}

// Diagnose collects the diagnostics of this machine without an agent, and returns an error for each missing part.
func Diagnose(c *cli.Context) (_ *api.Diagnostics, missing []error) {
	d := &api.Diagnostics{Version: command.Version().Version, Kernel: diagnostics.Kernel()}
	file := cmp.Or(c.String("config"), defaultConfig)
	cfg, err := loadConfig(file, c.IsSet("config"))
	if err == nil {
		d.Config = diagnostics.Config(cfg)
	} else { // the error may quote the file
		missing = append(missing, fmt.Errorf("cannot use the configuration %s; 'vzcluster doctor' shows why", file))
		cfg, _ = config.Default().Resolve()
	}
	d.Doctor = hostDoctor(cfg, file, false)(c.Context)
	if d.Log, err = diagnostics.Journal(c.Context); err != nil {
		missing = append(missing, fmt.Errorf("failed to read the agent's log: %w", err))
	}
	return d, missing
}
