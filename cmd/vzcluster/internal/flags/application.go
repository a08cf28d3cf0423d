package flags

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// DefaultEntrypoint is the value of --entrypoint that selects the image's.
const DefaultEntrypoint = "default"

func applicationFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, KeepSpace: true, Usage: "set the environment variable `KEY=VALUE`; KEY alone takes the value from your environment (repeatable)"},
		&cli.StringSliceFlag{Name: "env-file", Usage: "read environment variables from `FILE`, one KEY=VALUE per line (repeatable)"},
		&cli.StringSliceFlag{Name: "entrypoint", KeepSpace: true, Usage: "run `PROGRAM` instead of the image's entry point and command; '' selects none, and default the image's (repeat it for arguments)"},
		&cli.StringSliceFlag{Name: "command", KeepSpace: true, Usage: "replace the image's command, one `WORD` at a time, like the words after --; '' selects the image's (repeatable)"},
		&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run the command as `USER[:GROUP]`, by name or ID (default: the image's)"},
		&cli.StringFlag{Name: "workdir", Usage: "run the command in the directory `DIR` (default: the image's)"},
		&cli.StringFlag{Name: "stop-signal", Usage: "stop the command with `SIGNAL` (default: the image's, or SIGTERM)"},
	}
}

// readApplication parses the applicationFlags and --unset-env.
func readApplication(c *cli.Context) (a cluster.ApplicationChange, err error) {
	list := func(name, reset string) *[]string {
		switch words := c.StringSlice(name); {
		case len(words) == 0:
			return nil
		case slices.Equal(words, []string{reset}):
			return &[]string{}
		default:
			return &words
		}
	}
	a.Entrypoint, a.Command, a.EnvDel = list("entrypoint", DefaultEntrypoint), list("command", ""), c.StringSlice("unset-env")
	for name, to := range map[string]**string{"user": &a.User, "workdir": &a.WorkDir, "stop-signal": &a.StopSignal} {
		if c.IsSet(name) {
			*to = new(c.String(name))
		}
	}
	env := map[string]string{}
	for _, file := range c.StringSlice("env-file") {
		text, err := os.ReadFile(file)
		if err == nil {
			err = parseEnvFile(string(text), env)
		}
		if err != nil {
			return a, command.Usagef(c, "--env-file %s: %v", file, err)
		}
	}
	for _, pair := range c.StringSlice("env") {
		if !setVariable(env, pair) {
			return a, command.Usagef(c, "--env: %s", badVariable)
		}
	}
	if len(env) > 0 {
		a.Env = env
	}
	return a, nil
}

// badVariable does not quote the input, which may be a secret.
const badVariable = "the name of a variable is empty or contains a space; use KEY=VALUE"

// parseEnvFile adds the variables of a file to env. As in Docker, quotes and trailing spaces belong to the value.
func parseEnvFile(text string, env map[string]string) error {
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		line = strings.TrimLeftFunc(strings.TrimSuffix(line, "\r"), unicode.IsSpace)
		if line != "" && line[0] != '#' && !setVariable(env, line) {
			return fmt.Errorf("line %d: %s", i+1, badVariable)
		}
	}
	return nil
}

// setVariable adds KEY=VALUE to env. For KEY alone it copies the variable of this process, if there is one.
func setVariable(env map[string]string, pair string) (valid bool) {
	name, value, ok := strings.Cut(pair, "=")
	if name == "" || strings.ContainsFunc(name, unicode.IsSpace) {
		return false
	}
	if !ok {
		value, ok = os.LookupEnv(name)
	}
	if ok {
		env[name] = value
	}
	return true
}
