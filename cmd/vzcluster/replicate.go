package main

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func replicateCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "replicate", Usage: "create or update a standby copy of a container on another host", ArgsUsage: "CT REPLICA",
		Flags: []cli.Flag{&cli.StringFlag{Name: "host", Usage: "create the replica on `HOST` if it does not exist yet"}, taskTimeout()},
		Description: `A replica is a disabled container with a point-in-time copy of the original's files, without
its volumes. The original keeps running. Later runs send only the changes. To turn the
replica into an independent container, run 'vzcluster set REPLICA --disabled=false'.

Example:
  vzcluster replicate web web-standby --host host2`,
		Action: e.with(2, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			task, err := taskRequest(c)
			if err != nil {
				return err
			}
			ct, err := cl.Replicate(ctx, c.Args().First(), api.ReplicateRequest{TaskRequest: task, Name: c.Args().Get(1), Host: c.String("host")})
			if err != nil {
				return err
			}
			if original, err := cl.Container(ctx, c.Args().First()); err == nil && len(original.Mounts) > 0 {
				e.progress("the volumes and bind mounts of %s are not replicated", original.Name)
			}
			return e.show(c, ct, view{names: []string{ct.Name}, text: fmt.Sprintf("%s on %s is a replica %s\n", ct.Name, ct.Host, replicaText(ct.Replica))})
		}),
	}
}

// replicaText is empty for a container that is none.
func replicaText(r cluster.Replica) string {
	switch {
	case r.Of == 0:
		return ""
	case r.At.IsZero():
		return fmt.Sprintf("of %d, not yet synchronized", r.Of)
	}
	return fmt.Sprintf("of %d as of %s (%s sent)", r.Of, moment(r.At), cluster.Bytes(r.Bytes))
}
