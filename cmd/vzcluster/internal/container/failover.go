package container

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func failoverCommand() *cli.Command {
	return &cli.Command{
		Name: "failover", Usage: "restart a highly available container on its standby", ArgsUsage: "CT",
		Flags: []cli.Flag{
			&cli.BoolFlag{
				Name: "force", Usage: "fail over even if the standby is beyond the maximum lag, or the last sync fails",
			},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}, taskTimeoutFlag(),
		},
		Description: `Use this for a drill, for a stopped container whose host is down, or for a container that
waits for its host. The container boots from the standby's disks, so it loses its memory and
its snapshots. If its host is up, that host first freezes it and sends a last sync, so the
disks lose nothing. If that sync fails, or the standby cannot take over, the container
continues where it was. Without a last sync, the standby must be within the maximum lag.
On shared storage, it always keeps its snapshots, its saved memory and all synced writes.

--force lifts both conditions. It names the writes that would be lost, and asks. They stay in
the old copy on the former host.

Examples:
  vzcluster failover -y web
  vzcluster failover --force db`,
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
	if !old.HighlyAvailable() {
		return api.Errorf(api.CodeConflict, "create one with 'vzcluster set "+old.Key()+" --ha'",
			"%s (%d) has no standby", old.Key(), old.ID)
	}
	loses := "its memory and snapshots"
	unsynced := old.State == cluster.Unknown || old.State == cluster.Failed ||
		strings.Contains(old.HA.Error, cluster.UnsyncedLost)
	if c.Bool("force") || unsynced {
		loses = "its memory, its snapshots and " + unsyncedWrites(old.HA)
	}
	if old.HA.Shared {
		loses = "its memory"
	}
	if err := e.Confirm(c, "fail %s over from %s to its standby, and lose %s?", old.Name, old.Host, loses); err != nil {
		return err
	}
	started := time.Now()
	ct, err := cl.Failover(ctx, strconv.Itoa(old.ID), api.FailoverRequest{TaskRequest: task, Force: c.Bool("force")})
	if err != nil {
		return err
	}
	e.Progressf("%s failed over from %s to %s in %s", ct.Name, old.Host, ct.Host,
		time.Since(started).Round(100*time.Millisecond))
	if left := ct.HA.Left; left.LossMS > 0 {
		e.Progressf("up to %s of writes stayed behind on %s; see 'vzcluster show %s'",
			cluster.Seconds(time.Duration(left.LossMS)*time.Millisecond), left.Host, ct.Key())
	}
	return e.ShowContainer(c, ct)
}

// unsyncedWrites names what the standby lacks if there is no last sync.
func unsyncedWrites(h api.HA) string {
	if h.LagMS == nil {
		return "the writes since the last sync"
	}
	return fmt.Sprintf("the writes since %s (up to %s)", view.Time(h.SyncedAt),
		cluster.Seconds(time.Duration(*h.LagMS)*time.Millisecond))
}
