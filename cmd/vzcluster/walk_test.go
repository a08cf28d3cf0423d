package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	walked "github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
)

// excludedFromWalk returns each excluded command as "COMMAND", and each excluded flag as "COMMAND --FLAG".
func excludedFromWalk() (entries []string) {
	for _, exclusion := range walked.Exclusions() {
		for _, what := range exclusion.What {
			parts := strings.Split(what, " --")
			for _, flag := range parts[1:] {
				entries = append(entries, parts[0]+" --"+flag)
			}
			if len(parts) == 1 {
				entries = append(entries, what)
			}
		}
	}
	return entries
}

func TestWalkGeneratesOrExcludesEveryCommandAndFlag(t *testing.T) {
	const advice = "add it to the table in agent/e2e/walk/commands, or to Exclusions there with the reason"
	generated := walked.Generated()
	entries := excludedFromWalk()
	used := map[string]bool{}
	excluded := func(candidates ...string) bool {
		i := slices.IndexFunc(candidates, func(entry string) bool { return slices.Contains(entries, entry) })
		if i >= 0 {
			used[candidates[i]] = true
		}
		return i >= 0
	}

	eachCommand(commands(), nil, func(words []string, c *cli.Command) {
		name := strings.Join(words, " ")
		flags, isGenerated := generated[name]
		delete(generated, name)
		if len(c.Subcommands) > 0 {
			return
		}
		if !isGenerated {
			if !excluded(name, words[0], strings.Join(words[:min(2, len(words))], " ")) {
				t.Errorf("the random walk lacks the command %s; %s", name, advice)
			}
			return
		}

		known := []string{"project", "output"} // global flags
		for _, option := range c.VisibleFlags() {
			flag := option.Names()[0]
			known = append(known, flag)
			if !slices.Contains(flags, flag) && !excluded(name+" --"+flag, "* --"+flag) {
				t.Errorf("the random walk lacks %s --%s; %s", name, flag, advice)
			}
		}
		for _, flag := range flags {
			if !slices.Contains(known, flag) {
				t.Errorf("the random walk generates %s --%s, which does not exist", name, flag)
			}
		}
	})

	for name := range generated {
		t.Errorf("the random walk generates the command %s, which does not exist", name)
	}
	for _, entry := range entries {
		if !used[entry] {
			t.Errorf("the random walk excludes %s, which it generates or which does not exist", entry)
		}
	}
}
