package session

import (
	"context"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func logsCommand() *cli.Command {
	return &cli.Command{
		Name: "logs", Usage: "show a container's boot log, or the output of its application", ArgsUsage: "CT",
		Description: "The log of a busybox container is empty because its init prints nothing.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "keep printing new log lines"},
			&cli.StringFlag{Name: "tail", Aliases: []string{"n"}, Value: "all", Usage: "start with the last `N` lines"},
			&cli.BoolFlag{Name: "raw", Usage: "keep the syslog priority prefixes, such as <30>"},
		},
		Action: command.WithClient(1,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				lines, err := strconv.Atoi(strings.Replace(c.String("tail"), "all", "-1", 1))
				if err != nil || lines < -1 {
					return command.Usagef(c, "--tail: invalid number of lines %q; use for example 20, or all",
						c.String("tail"))
				}
				options := client.LogOptions{Follow: c.Bool("follow"), Raw: c.Bool("raw")}
				if lines >= 0 {
					options.Tail = &lines
				}
				return cl.Logs(ctx, c.Args().First(), options, e.Stdout)
			}),
	}
}
