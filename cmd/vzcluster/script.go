package main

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
)

func scriptCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "script", Usage: "action scripts: what is run when a container is started, ended or moved", Subcommands: []*cli.Command{
			{
				Name: "set", Usage: "give a container a script", ArgsUsage: "CT WHEN FILE",
				Flags: []cli.Flag{&cli.StringFlag{Name: "timeout", Value: "1m", Usage: "kill it after `TIME`"}},
				Description: "WHEN is one of " + strings.Join(cluster.ScriptTimes(), ", ") + ". start and stop run inside, the others on the container's host, as root; only root can set " +
					"them. FILE is read here, - is the standard input. Example: vzcluster script set web mount ./web.mount --timeout 10s",
				Action: e.with(3, 3, e.setScript),
			},
			{
				Name: "rm", Usage: "take a script away", ArgsUsage: "CT WHEN",
				Action: e.with(2, 2, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
					_, err := cl.SetScript(ctx, c.Args().First(), c.Args().Get(1), cluster.Script{})
					return err
				}),
			},
			{
				Name: "show", Usage: "print a container's scripts, or one", ArgsUsage: "CT [WHEN]",
				Action: e.with(1, 2, e.showScripts),
			},
			{
				Name: "import", Usage: "take over the scripts that OpenVZ has of a container", ArgsUsage: "CT [DIR]",
				Description: "They are CTID.premount, CTID.mount, CTID.start, CTID.stop, CTID.umount and CTID.postumount in DIR, by default /etc/vz/conf.",
				Action:      e.with(1, 2, e.importScripts),
			},
		},
	}
}

func (e *env) setScript(ctx context.Context, c *cli.Context, cl *client.Client) error {
	limit, err := flagValue(c, "timeout", parseDuration)
	if err != nil {
		return err
	}
	var from io.Reader = e.stdin
	if name := c.Args().Get(2); name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return usagef(c, "the script cannot be read: %v", err)
		}
		defer f.Close()
		from = f
	}
	text, err := io.ReadAll(io.LimitReader(from, cluster.MaxScript+1))
	if err != nil || len(text) == 0 {
		return usagef(c, "the script is empty or cannot be read")
	}
	_, err = cl.SetScript(ctx, c.Args().First(), c.Args().Get(1), cluster.Script{Text: string(text), TimeMS: limit.Milliseconds()})
	return err
}

func (e *env) showScripts(ctx context.Context, c *cli.Context, cl *client.Client) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	if when := c.Args().Get(1); when != "" {
		s, ok := ct.Scripts[when]
		if !ok {
			return api.Errorf(api.CodeNotFound, "", "%s has no %s script", ct.Ref(), when)
		}
		return e.show(c, s, view{names: []string{when}, text: s.Text})
	}
	v := view{head: []string{"WHEN", "TIMEOUT", "BYTES"}}
	for _, when := range cluster.ScriptTimes() {
		if s, ok := ct.Scripts[when]; ok {
			v.names = append(v.names, when)
			v.rows = append(v.rows, []string{when, s.Timeout().String(), fmt.Sprint(len(s.Text))})
		}
	}
	return e.show(c, ct.Scripts, v)
}

func (e *env) importScripts(ctx context.Context, c *cli.Context, cl *client.Client) error {
	ct, err := cl.Container(ctx, c.Args().First())
	if err != nil {
		return err
	}
	dir, n := c.Args().Get(1), 0
	if dir == "" {
		dir = "/etc/vz/conf"
	}
	for _, when := range cluster.ScriptTimes() {
		name := filepath.Join(dir, fmt.Sprintf("%d.%s", ct.ID, when))
		text, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) || err == nil && len(text) == 0 {
			continue
		}
		if err != nil {
			return usagef(c, "a script cannot be read: %v", err)
		}
		if _, err := cl.SetScript(ctx, c.Args().First(), when, cluster.Script{Text: string(text)}); err != nil {
			return err
		}
		e.progress("%s is now the %s script of %s", name, when, ct.Name)
		n++
	}
	if n == 0 {
		return api.Errorf(api.CodeNotFound, "", "%s has no action scripts of container %d", dir, ct.ID)
	}
	return nil
}
