package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Settings returns the settings of a container by manifest key, in the syntax of the flags. Its name is not among them.
func Settings(spec cluster.Spec) map[string][]string {
	has := map[string][]string{}
	for _, s := range setting.All() {
		if !s.Edit && s.Key != "name" {
			has[s.Name()] = s.Words(&spec)
		}
	}
	return has
}

func orNone(s string) string { return cmp.Or(s, "none") }

// Changes returns a line for each setting of subject that differs between before and after, such as "web: ram 1G ->
// 2G", or one line that says that nothing changed. The settings in atNextStart are marked as not yet in effect.
func Changes(subject string, before, after map[string]string, atNextStart ...string) string {
	both := maps.Clone(before)
	maps.Copy(both, after)
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(both)) {
		if before[key] == after[key] {
			continue
		}
		when := ""
		if slices.Contains(atNextStart, key) {
			when = " (takes effect at the next start)"
		}
		fmt.Fprintf(&b, "%s: %s %s -> %s%s\n", subject, key, orNone(before[key]), orNone(after[key]), when)
	}
	return cmp.Or(b.String(), subject+": nothing changed\n")
}

// ContainerChanges is Changes for a container. done names further changes, which a container's record does not show.
func ContainerChanges(subject string, before, after api.Container, done ...string) string {
	settings := func(ct api.Container) map[string]string {
		m := map[string]string{"name": ct.Name}
		for key, values := range Settings(ct.Spec) {
			m[key] = strings.Join(values, ", ")
		}
		m["entrypoint"] = commandLine(ct.Entrypoint)
		m["command"] = commandLine(ct.Command)
		delete(m, "env")
		delete(m, "labels")
		for key, value := range ct.Labels {
			m["label "+key] = value
		}
		return m
	}
	var atNextStart []string
	if after.State != cluster.Stopped && after.State != cluster.Failed {
		for _, s := range setting.All() {
			appliedAtOnce := s.Key == "feature" && !after.Features.NeedRestart(before.Features)
			if s.Effect == setting.AtNextStart && !appliedAtOnce {
				atNextStart = append(atNextStart, s.Name())
			}
		}
	}
	done = slices.Concat(envChanges(before.Application, after.Application), newEndpoints(before, after), done)
	was := settings(before)
	is := settings(after)
	text := ""
	if len(done) == 0 || !maps.Equal(was, is) {
		text = Changes(subject, was, is, atNextStart...)
	}
	for _, what := range done {
		text += subject + ": " + what + "\n"
	}
	return text
}
