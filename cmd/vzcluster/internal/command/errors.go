package command

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// OnUsageError gets what the flag parser of cli finds wrong: values that are no numbers and required flags.
func OnUsageError(c *cli.Context, err error, _ bool) error {
	bad := regexp.MustCompile(`^invalid (boolean )?value "(.*)" for (?:flag )?-([^:]*):`).FindStringSubmatch(err.Error())
	switch {
	case bad == nil:
		return Usagef(c, "%v", err)
	case bad[1] != "":
		return Usagef(c, "--%s: invalid value %q; use true or false", bad[3], bad[2])
	}
	return Usagef(c, "--%s: invalid number %q", bad[3], bad[2])
}

// ExitCode ends a command with a code of its own and without a word; it is a cli.ExitCoder.
type ExitCode int

func (c ExitCode) Error() string { return "" }

func (c ExitCode) ExitCode() int { return int(c) }

// Usagef makes a usage error that points to the command's help.
func Usagef(c *cli.Context, format string, args ...any) error {
	return api.Errorf(api.CodeUsage, fmt.Sprintf("see '%s --help'", commandPath(c)), format, args...)
}

// commandPath is the command as the user typed it, "vzcluster host drain".
func commandPath(c *cli.Context) string {
	if c.Command == nil || c.Command.HelpName == "" {
		return "vzcluster"
	}
	return c.Command.HelpName
}

// synopsis returns the command with its arguments, such as "vzcluster show CT".
func synopsis(c *cli.Context) string {
	return strings.TrimSpace(commandPath(c) + " " + c.Command.ArgsUsage)
}
