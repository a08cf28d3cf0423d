package container

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func scriptCommand() *cli.Command {
	return &cli.Command{
		Name: "script", Usage: "manage action scripts, which run when a container starts, stops or migrates",
		Subcommands: []*cli.Command{
			{
				Name: "set", Usage: "set an action script", ArgsUsage: "CT EVENT FILE",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "timeout", Value: "1m", Usage: "kill the script after `DURATION`"},
				},
				Description: "EVENT is one of " + strings.Join(cluster.ScriptEvents(), ", ") + `.
The start and stop scripts run in the container. The others run as root on its host, and
only root can set them. FILE is read on this machine (- for standard input).

Example:
  vzcluster script set web mount ./web.mount --timeout 10s`,
				Action: command.WithClient(3, 3, setScript),
			},
			{
				Name: "rm", Usage: "remove an action script", ArgsUsage: "CT EVENT",
				Action: command.WithClient(2, 2,
					func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
						_, err := cl.SetScript(ctx, c.Args().First(), c.Args().Get(1), cluster.Script{})
						return err
					}),
			},
			{
				Name: "show", Usage: "list a container's action scripts, or print one", ArgsUsage: "CT [EVENT]",
				Action: command.WithClient(1, 2, showScripts),
			},
			{
				Name: "import", Usage: "import a container's action scripts from OpenVZ", ArgsUsage: "CT [DIR]",
				Description: `The command reads CTID.premount, CTID.mount, CTID.start, CTID.stop, CTID.umount and
CTID.postumount from DIR (default: /etc/vz/conf).`,
				Action: command.WithClient(1, 2, importScripts),
			},
		},
	}
}

func setScript(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	limit, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return err
	}
	var from io.Reader = e.Stdin
	if name := c.Args().Get(2); name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return command.Usagef(c, "cannot read the script: %v", err)
		}
		defer f.Close()
		from = f
	}
	text, err := io.ReadAll(io.LimitReader(from, cluster.MaxScript+1))
	if err != nil || len(text) == 0 {
		return command.Usagef(c, "the script is empty or cannot be read")
	}
	_, err = cl.SetScript(ctx, c.Args().First(), c.Args().Get(1),
		cluster.Script{Text: string(text), TimeMS: limit.Milliseconds()})
	return err
}

func showScripts(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	if when := c.Args().Get(1); when != "" {
		s, ok := ct.Scripts[when]
		if !ok {
			return api.Errorf(api.CodeNotFound, "", "%s has no %s script", ct.Ref(), when)
		}
		return e.Show(c, s, view.View{Names: []string{when}, Text: s.Text, Verbatim: true})
	}
	v := view.View{Header: []string{"EVENT", "TIMEOUT", "BYTES"}}
	for _, when := range cluster.ScriptEvents() {
		if s, ok := ct.Scripts[when]; ok {
			v.Names = append(v.Names, when)
			v.Rows = append(v.Rows, []string{when, s.Timeout().String(), fmt.Sprint(len(s.Text))})
		}
	}
	return e.Show(c, ct.Scripts, v)
}

func importScripts(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	dir := c.Args().Get(1)
	n := 0
	if dir == "" {
		dir = "/etc/vz/conf"
	}
	for _, when := range cluster.ScriptEvents() {
		name := filepath.Join(dir, fmt.Sprintf("%d.%s", ct.ID, when))
		text, err := os.ReadFile(name)
		empty := err == nil && len(text) == 0
		if errors.Is(err, fs.ErrNotExist) || empty {
			continue
		}
		if err != nil {
			return command.Usagef(c, "cannot read the script: %v", err)
		}
		if _, err := cl.SetScript(ctx, c.Args().First(), when, cluster.Script{Text: string(text)}); err != nil {
			return err
		}
		e.Progressf("imported %s as the %s script of %s", name, when, ct.Name)
		n++
	}
	if n == 0 {
		return api.Errorf(api.CodeNotFound, "", "%s contains no action scripts for container %d", dir, ct.ID)
	}
	return nil
}
