package daemon

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

const (
	// prepareInterval is the time between two requests while the host is not ready.
	prepareInterval = 250 * time.Millisecond
	// prepareTimeout limits one request. The agent answers sooner, also without a quorum.
	prepareTimeout = time.Minute
)

func upgradeCommand() *cli.Command {
	waitFlags := func(more ...cli.Flag) []cli.Flag {
		return append([]cli.Flag{
			&cli.DurationFlag{
				Name: "timeout", Value: 10 * time.Minute, Usage: "wait at most `DURATION` for running operations",
			},
			&cli.BoolFlag{Name: "force", Usage: "continue after the timeout, and interrupt what is still running"},
		}, more...)
	}
	return &cli.Command{
		Name: "upgrade", Usage: "upgrade this host without interrupting its containers and operations",
		Description: "The .deb package does this by itself. Upgrade one host at a time.",
		Subcommands: []*cli.Command{
			{
				Name: "install", Usage: "install a tar archive over this program, and restart the agent",
				ArgsUsage: "ARCHIVE", Flags: waitFlags(),
				Description: "It first waits like 'upgrade prepare', and changes nothing if that fails.\n" +
					"An archive of the previous version takes the host back.",
				Action: command.WithHostClient(1, 1, installArchive),
			},
			{
				Name: "prepare", Usage: "wait until a restart of the agent interrupts nothing",
				Flags: waitFlags(&cli.IntFlag{
					Name: "level", Hidden: true, Usage: "refuse if the cluster needs more than feature level `N`",
				}),
				Description: `No new migration, backup, restore or snapshot begins on this host until the agent
has restarted, or for 30 minutes. The command waits for those that are running.`,
				Action: command.WithHostClient(0, 0,
					func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						return prepareRestart(ctx, e, c, cl, cluster.Level(c.Int("level")))
					}),
			},
			{
				Name: "cancel", Usage: "let operations begin again without a restart of the agent",
				Action: command.WithHostClient(0, 0,
					func(ctx context.Context, _ *command.Env, _ *cli.Context, cl *client.Client) error {
						return cl.CancelUpgrade(ctx)
					}),
			},
		},
	}
}

// prepareRestart returns nil when the agent may be replaced by one of a feature level, which is 0 if it is unknown.
func prepareRestart(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, level cluster.Level) error {
	timeout := c.Duration("timeout")
	if timeout < 0 {
		return command.Usagef(c, "--timeout must not be negative")
	}
	var told []string
	tell := func(line string) {
		if !slices.Contains(told, line) {
			told = append(told, line)
			e.Progressf("%s", line)
		}
	}
	for deadline := time.Now().Add(timeout); agentRuns(cl); {
		late := !time.Now().Before(deadline)
		force := late && c.Bool("force")
		request, cancel := context.WithTimeout(ctx, prepareTimeout)
		reply, err := cl.PrepareUpgrade(request, api.UpgradeRequest{Level: level, Force: force})
		cancel()
		if reply.Warning != "" {
			tell("warning: " + reply.Warning)
		}
		waiting := strings.Join(reply.Waiting, "; ")
		ignoresError := c.Bool("force") && api.CodeOf(err) != api.CodeRefused && ctx.Err() == nil
		switch {
		case err != nil && !ignoresError:
			return err
		case err != nil:
			tell("warning: " + err.Error())
			return nil
		case waiting == "":
			tell("this host is ready for the restart of its agent")
			return nil
		case force:
			tell("warning: no longer waiting for " + waiting)
			return nil
		case late:
			_ = cl.CancelUpgrade(ctx) // or the hold ends by itself
			return api.Errorf(api.CodeTimeout, "try again later, or with a longer timeout",
				"this host is not ready for an upgrade after %s: it is waiting for %s", timeout, waiting)
		}
		for _, what := range reply.Waiting {
			tell("waiting for " + what)
		}
		if err := e.Sleep(ctx, prepareInterval); err != nil {
			return err
		}
	}
	return nil
}

// agentRuns reports false if nothing listens on the agent's socket. An upgrade must be able to repair such a host.
func agentRuns(cl *client.Client) bool {
	conn, err := net.Dial("unix", strings.TrimPrefix(cl.Endpoint(), "unix://"))
	if err == nil {
		_ = conn.Close()
	}
	return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ECONNREFUSED)
}
