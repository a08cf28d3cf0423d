package command

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/help"
)

// printHelp prints the help that a command line asks for.
func (e *Env) printHelp(p *permuter) error {
	program := help.Describe(p.app)
	text := program.Overview()
	if len(p.words) > 0 || p.helpAll {
		c := program.Find(p.words...)
		if c == nil {
			return p.usagef("'%s' is an internal command and has no help", p.path)
		}
		text = c.Text()
	}
	_, err := io.WriteString(e.Stdout, text)
	return err
}

// docsCommand generates the documentation that is shipped with the program.
func docsCommand() *cli.Command {
	return &cli.Command{Name: "docs", Hidden: true, Subcommands: []*cli.Command{
		{Name: "man", ArgsUsage: "DIR", Action: WithEnv(1, 1, writeManPages)},
		{Name: "reference", Action: WithEnv(0, 0, func(e *Env, c *cli.Context) error {
			_, err := io.WriteString(e.Stdout, help.Describe(c.App).Markdown())
			return err
		})},
	}}
}

func writeManPages(e *Env, c *cli.Context) error {
	date := time.Now()
	if epoch := e.Getenv("SOURCE_DATE_EPOCH"); epoch != "" {
		seconds, err := strconv.ParseInt(epoch, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid SOURCE_DATE_EPOCH %q; use the number of seconds since 1970", epoch)
		}
		date = time.Unix(seconds, 0)
	}
	dir := c.Args().First()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("failed to write the man pages: %w", err)
	}
	for name, page := range help.Describe(c.App).ManPages(Version().Version, date) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(page), 0o644); err != nil {
			return fmt.Errorf("failed to write the man pages: %w", err)
		}
	}
	return nil
}
