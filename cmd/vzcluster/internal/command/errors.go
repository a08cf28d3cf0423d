package command

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// OnUsageError converts a flag parsing error of urfave/cli to a usage error.
func OnUsageError(c *cli.Context, err error, _ bool) error {
	bad := regexp.MustCompile(`^invalid (boolean )?value "(.*)" for (?:flag )?-([^:]*):`).
		FindStringSubmatch(err.Error())
	switch {
	case bad == nil:
		return Usagef(c, "%v", err)
	case bad[1] != "":
		return Usagef(c, "--%s: invalid value %q; use true or false", bad[3], bad[2])
	}
	return Usagef(c, "--%s: invalid number %q", bad[3], bad[2])
}

// ExitCode is an error that sets the exit code and prints nothing. It implements cli.ExitCoder.
type ExitCode int

func (c ExitCode) Error() string { return "" }

func (c ExitCode) ExitCode() int { return int(c) }

// Usagef returns a usage error that refers to the command's help.
func Usagef(c *cli.Context, format string, args ...any) error {
	return api.Errorf(api.CodeUsage, fmt.Sprintf("see '%s --help'", commandPath(c)), format, args...)
}

// commandPath returns the full name of the command, such as "vzcluster host drain".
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
