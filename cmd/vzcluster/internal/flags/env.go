package flags

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"unicode"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func envFileFlag() cli.Flag {
	return &cli.StringSliceFlag{
		Name: "env-file", Usage: "read environment variables from `FILE`, one KEY=VALUE per line (repeatable)",
	}
}

// readEnvFiles returns the variables of the files that --env-file names, as KEY=VALUE.
func readEnvFiles(c *cli.Context) (pairs []string, err error) {
	for _, file := range c.StringSlice("env-file") {
		text, err := os.ReadFile(file)
		var more []string
		if err == nil {
			more, err = parseEnvFile(string(text))
		}
		if err != nil {
			return nil, command.Usagef(c, "--env-file %s: %v", file, err)
		}
		pairs = append(pairs, more...)
	}
	return pairs, nil
}

// parseEnvFile returns the variables of a file. As in Docker, quotes and trailing spaces belong to the value.
func parseEnvFile(text string) (pairs []string, err error) {
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		if line = strings.TrimLeftFunc(strings.TrimSuffix(line, "\r"), unicode.IsSpace); line == "" || line[0] == '#' {
			continue
		}
		one, err := withValues([]string{line})
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
		pairs = append(pairs, one...)
	}
	return pairs, nil
}

// withValues replaces each KEY that has no value with the variable of this process, or drops it if there is none. Its
// error does not quote the input, which may be a secret.
func withValues(words []string) (pairs []string, err error) {
	for _, word := range words {
		name, value, ok := strings.Cut(word, "=")
		if name == "" || strings.ContainsFunc(name, unicode.IsSpace) {
			return nil, errors.New("the name of a variable is empty or contains a space; use KEY=VALUE")
		}
		if !ok {
			value, ok = os.LookupEnv(name)
		}
		if ok {
			pairs = append(pairs, name+"="+value)
		}
	}
	return pairs, nil
}
