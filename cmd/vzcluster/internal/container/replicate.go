package container

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func replicateCommand() *cli.Command {
	return &cli.Command{
		Name: "replicate", Usage: "create or update a standby copy of a container on another host", ArgsUsage: "CT REPLICA",
		Flags: []cli.Flag{&cli.StringFlag{Name: "host", Usage: "create the replica on `HOST` if it does not exist yet"}, taskTimeoutFlag()},
		Description: `A replica is a disabled container with a point-in-time copy of the original's files, without
its volumes. The original keeps running. Later runs send only the changes. To turn the
replica into an independent container, run 'vzcluster set REPLICA --disabled=false'.

Example:
  vzcluster replicate web web-standby --host host2`,
		Action: command.WithClient(2, 2, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
			task, err := taskRequest(c)
			if err != nil {
				return err
			}
			ct, err := cl.Replicate(ctx, c.Args().First(), api.ReplicateRequest{TaskRequest: task, Name: c.Args().Get(1), Host: c.String("host")})
			if err != nil {
				return err
			}
			if original, err := cl.Container(ctx, c.Args().First()); err == nil && len(original.Mounts) > 0 {
				e.Progressf("the volumes and bind mounts of %s are not replicated", original.Name)
			}
			return e.Show(c, ct, view.View{Names: []string{ct.Name}, Text: fmt.Sprintf("%s on %s is a replica %s\n", ct.Name, ct.Host, view.Replica(ct.Replica))})
		}),
	}
}
