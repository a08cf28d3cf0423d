package daemon

import (
	"log/slog"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
)

const tracerName = "memory-tracer"

// tracerCommand is started by the agent to begin write tracking in the processes of a migrating container.
func tracerCommand() *cli.Command {
	return &cli.Command{Name: tracerName, Hidden: true, ArgsUsage: "PID...", Action: func(c *cli.Context) error {
		return waits.RunHelper(c.Args().Slice())
	}}
}

func newTracer(log *slog.Logger) waits.Tracer {
	return waits.Tracer{Helper: []string{"/proc/self/exe", tracerName}, Log: log}
}
