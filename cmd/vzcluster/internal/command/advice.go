package command

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

var (
	// adviceStart matches what separates the parts of an error, as in "what failed; do this, or do that".
	adviceStart = regexp.MustCompile(`; |, or |\n`)
	// flagInText matches a flag, or quoted input, which may look like one.
	flagInText = regexp.MustCompile(`"[^"]*"|--[a-z][a-z0-9-]*`)
)

// Advisor adapts errors to the running command, because an agent sends the same text to every command. The zero value
// changes nothing.
type Advisor struct {
	Commands []*cli.Command         // of the whole program
	Has      func(flag string) bool // reports whether the running command has a flag, given without dashes
}

// Fit returns the text of an error without advice to use a flag of another command. If that flag is a container's
// setting, the advice stays and says where to change it. The first part of each line says what failed, and stays too.
func (a Advisor) Fit(text string) string {
	var fitted strings.Builder
	separators := append([]string{""}, adviceStart.FindAllString(text, -1)...)
	omitted := "" // the separator of an omitted part, which the next alternative takes over
	for i, part := range adviceStart.Split(text, -1) {
		separator := separators[i]
		if separator == ", or " && omitted != "" {
			separator = omitted
		}
		omitted = ""

		lacking := a.lacking(part)
		switch {
		case len(lacking) == 0 || strings.TrimSpace(separator) == "":
			fitted.WriteString(separator + part)
		case !a.areSettings(lacking):
			omitted = separator
		case a.Has("file"): // its keys are named like the flags
			fitted.WriteString(separator + strings.ReplaceAll(part, "--", "") + " (in the file)")
		default:
			fitted.WriteString(separator + part + " (with 'vzcluster set')")
		}
	}
	return fitted.String()
}

// lacking returns the flags in a text that only other commands have. A text that names a command has none.
func (a Advisor) lacking(text string) (flags []string) {
	if strings.Contains(text, "vzcluster ") {
		return nil
	}
	for _, word := range flagInText.FindAllString(text, -1) {
		if name := strings.TrimPrefix(word, "--"); HasFlag(a.Commands, name) && !a.Has(name) {
			flags = append(flags, name)
		}
	}
	return flags
}

// areSettings reports whether 'vzcluster set' has all the flags. Advice about --name is for a new container.
func (a Advisor) areSettings(flags []string) bool {
	set := slices.IndexFunc(a.Commands, func(c *cli.Command) bool { return c.Name == "set" })
	if set < 0 || slices.Contains(flags, "name") {
		return false
	}
	return !slices.ContainsFunc(flags, func(name string) bool { return findFlag(a.Commands[set].Flags, name) == nil })
}

// HasFlag reports whether one of the commands or of their subcommands has the flag.
func HasFlag(commands []*cli.Command, name string) bool {
	return slices.ContainsFunc(commands, func(c *cli.Command) bool {
		return findFlag(c.Flags, name) != nil || HasFlag(c.Subcommands, name)
	})
}

// accepts reports whether the command takes a flag. The global --host does not count, because it selects an agent.
func (p *permuter) accepts(name string) bool {
	flag, global := p.find(name)
	if global && name == "host" {
		return false
	}
	return flag != nil
}

// PrintError prints an error, without the advice that the running command cannot follow.
func (e *Env) PrintError(err error) {
	if text := e.advisor.Fit(err.Error()); text != "" {
		e.Progressf("vzcluster: %s", text)
	}
}
