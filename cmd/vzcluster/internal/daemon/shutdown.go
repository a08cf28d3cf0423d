package daemon

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func shutdownCommand() *cli.Command {
	return &cli.Command{
		Name: "shutdown", Usage: "suspend or stop this host's containers before the host shuts down",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "stop", Usage: "stop the containers"},
			&cli.BoolFlag{Name: "suspend", Usage: "suspend the containers, and stop those that cannot be suspended"},
		},
		Description: `Without a flag, the 'shutdown' key in agent.yaml decides. Containers with the lowest boot
order go first. They are resumed or started when the host boots or its agent restarts.
If the last sync of a container with --ha fails, the containers are still shut down,
but the command fails and names it.
Connections through this host's NAT get network.drain_seconds to close, and are then reset.
The unit vzcluster-shutdown.service runs this command.`,
		Action: command.WithHostClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				var r api.ShutdownRequest
				switch {
				case c.Bool("stop") && c.Bool("suspend"):
					return command.Usagef(c, "--stop cannot be used with --suspend")
				case c.Bool("stop"):
					r.How = "stop"
				case c.Bool("suspend"):
					r.How = "suspend"
				}
				done, err := cl.Shutdown(ctx, r)
				if err != nil {
					return err
				}
				text := "shut down " + view.Count(done.Containers, "container")
				if done.Reset > 0 {
					text += ", and reset " + view.Count(done.Reset, "connection") + " through NAT"
				}
				return e.Show(c, done, view.View{Text: text + "\n"})
			}),
	}
}
