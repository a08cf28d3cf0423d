// Package support implements support-bundle. It collects the state and the logs of a cluster into one archive, and
// lists what it could not collect.
//
// The one rule for callers: add files only through addJSON and addText, which remove the secrets.
package support

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// Diagnose collects the diagnostics of this machine without an agent, and returns an error for each missing part. The
// diagnostics are nil on a system that cannot be a host.
type Diagnose func(*cli.Context) (*api.Diagnostics, []error)

// result is the output of 'support-bundle -o json'.
type result struct {
	File    string   `json:"file"`
	Missing []string `json:"missing"`
}

// Commands returns the commands of this package.
func Commands(machine Diagnose) []*cli.Command {
	return []*cli.Command{{
		Name: "support-bundle", Usage: "collect logs and state, without secrets", ArgsUsage: "[FILE]",
		Description: `The command writes a tar.gz archive for a bug report, by default to
vzcluster-support-TIME.tar.gz. It never overwrites a file. The archive has the
state of the cluster, and the log, configuration and metrics of each host.

It also works without a leader or an agent, and lists what it cannot collect.
The archive contains names and addresses, so read it before you publish it.`,
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name: "config", Aliases: []string{"c"},
				Usage: "if the agent is down, read its configuration from `FILE`",
			},
		},
		Action: command.WithEnv(0, 1, func(e *command.Env, c *cli.Context) error {
			now := time.Now().UTC()
			name := "vzcluster-support-" + now.Format("20060102-150405")
			path := cmp.Or(c.Args().First(), name+".tar.gz")
			b := &bundle{files: map[string][]byte{}, missing: []string{}}
			err := create(path, func(f *os.File) error {
				collect(e, c, b, machine)
				return cmp.Or(c.Context.Err(), b.write(f, name, now))
			})
			if err != nil {
				return err
			}
			for _, what := range b.missing {
				e.Progressf("not collected: %s", what)
			}
			return e.Show(c, result{path, b.missing}, view.View{Text: path + "\n", Names: []string{path}})
		}),
	}}
}

// create creates a new file that only its owner can read, and removes it unless fill succeeds.
func create(path string, fill func(*os.File) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return api.Errorf(api.CodeConflict, "choose another file name",
			"cannot write the support bundle: %s already exists", path)
	}
	if err != nil {
		return fmt.Errorf("failed to create the support bundle: %w", err)
	}
	if err := errors.Join(fill(f), f.Close()); err != nil {
		_ = os.Remove(path) // the first error is the one to report
		return fmt.Errorf("failed to write the support bundle: %w", err)
	}
	return nil
}

func collect(e *command.Env, c *cli.Context, b *bundle, machine Diagnose) {
	b.addJSON("version.json", command.Version())
	cl, err := e.Client(c)
	if err != nil {
		b.note("the state of the cluster", err)
	} else {
		defer cl.Close()
		cl.SelectProject("")
		if answered := (&collector{client: cl, bundle: b}).run(c.Context); answered || cl.IsRemote() {
			return
		}
	}
	d, missing := machine(c)
	if d != nil {
		b.addHost("this-machine", d)
	}
	for _, err := range missing {
		b.note("this-machine", err)
	}
}
