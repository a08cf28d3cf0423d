package command

import (
	"bufio"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// Ask prints a question and returns an error unless the user answers y or yes.
func (e *Env) Ask(format string, args ...any) error {
	fmt.Fprint(e.Stderr, api.PrintableLines(fmt.Sprintf(format, args...)), " [y/N] ")
	answer, err := bufio.NewReader(e.Stdin).ReadString('\n')
	if err != nil {
		e.Progressf("")
	}
	switch strings.ToLower(strings.TrimSpace(answer)) {
	case "y", "yes":
		return nil
	}
	return api.Errorf(api.CodeFailed, "", "canceled; nothing was changed")
}

// Confirm asks before a destructive action unless --yes is set. Without a terminal it returns a usage error.
func (e *Env) Confirm(c *cli.Context, format string, args ...any) error {
	if c.Bool("yes") {
		return nil
	}
	if !e.IsTerminal(e.Stdin) {
		return Usagef(c, "cannot ask for confirmation without a terminal; use -y to confirm")
	}
	return e.Ask(format, args...)
}
