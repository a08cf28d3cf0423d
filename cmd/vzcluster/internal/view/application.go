package view

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// applicationPairs returns the fields for the values that an application has.
func applicationPairs(a cluster.Application) []string {
	return []string{
		"entry point", commandLine(a.Entrypoint), "command", commandLine(a.Command), "user", a.User,
		"working directory", a.WorkDir,
		"stop signal", a.StopSignal, "environment", strings.Join(Strings(a.Environment(), quoteIfNeeded), "\n"),
	}
}

func commandLine(words []string) string { return strings.Join(Strings(words, quoteIfNeeded), " ") }

func quoteIfNeeded(word string) string {
	if quoted := strconv.Quote(word); word == "" || strings.Contains(word, " ") || quoted[1:len(quoted)-1] != word {
		return quoted
	}
	return word
}

// envChanges describes how variables have changed, without their values, which may be secrets.
func envChanges(before, after cluster.Application) (done []string) {
	set, removed := cluster.EnvChanges(before.Env, after.Env)
	for _, name := range removed {
		done = append(done, "removed the variable "+name)
	}
	for _, name := range slices.Sorted(maps.Keys(set)) {
		done = append(done, "set the variable "+name)
	}
	return done
}
