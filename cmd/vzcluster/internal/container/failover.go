package container

import (
	"context"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func failoverCommand() *cli.Command {
	return &cli.Command{
		Name: "failover", Usage: "restart a highly available container on its standby", ArgsUsage: "CT",
		Flags: []cli.Flag{&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}, taskTimeoutFlag()},
		Description: `Use this for a drill, or for a stopped container whose host is down. The container boots from
the standby's disks, so it loses its memory and its snapshots. If its host is up, that host
first freezes it and sends a last sync, so the disks lose nothing. If that sync fails, or the
standby cannot take over, the container continues where it was. If the container does not run
and its data is missing on its host, there is no last sync, and the writes since the previous
one are lost.

Example:
  vzcluster failover -y web`,
		Action: command.WithClient(1, 1, failOver),
	}
}

func failOver(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	task, err := taskRequest(c)
	if err != nil {
		return err
	}
	old, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	if !old.HA.Enabled() {
		return api.Errorf(api.CodeConflict, "create one with 'vzcluster set "+old.Key()+" --ha'", "%s (%d) has no standby", old.Key(), old.ID)
	}
	loses, missing := "its memory and snapshots", strings.Contains(old.Detail+old.HA.Error, cluster.UnsyncedLost)
	if missing {
		loses = "its snapshots and the writes since the last sync"
	}
	if err := e.Confirm(c, "fail %s over from %s to its standby, and lose %s?", old.Name, old.Host, loses); err != nil {
		return err
	}
	started := time.Now()
	ct, err := cl.Failover(ctx, c.Args().First(), task)
	if err != nil {
		return err
	}
	e.Progressf("%s failed over from %s to %s in %s", ct.Name, old.Host, ct.Host, time.Since(started).Round(100*time.Millisecond))
	if missing {
		e.Progressf("its data was missing on %s, so %s", old.Host, cluster.UnsyncedLost)
	}
	return e.ShowContainer(c, ct)
}
