// Package commands is the table of a random walk. It has one row for each command that changes state, which draws a
// command line and says what that line does to the model. The commands and flags without a row are excluded, each with
// a reason. The package has no clock and no I/O.
//
// The one rule for callers: derive an effect from the command line and the documentation, never from what the product
// happens to do.
package commands

import (
	"regexp"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// Command is one command line of vzcluster.
type Command struct {
	Name  string   // such as "snapshot create"
	Flags []string // each as NAME or NAME=VALUE
	Args  []string
	Stdin string

	Targets     []string // the CTIDs that its arguments or its selector meant when it was made
	MustSucceed bool     // if nothing else happens meanwhile
}

// Words returns the arguments of the program.
func (c Command) Words() []string {
	words := strings.Fields(c.Name)
	for _, flag := range c.Flags {
		words = append(words, "--"+flag)
	}
	return append(words, c.Args...)
}

// String returns the words, without quotes.
func (c Command) String() string { return strings.Join(c.Words(), " ") }

// FlagNames returns the flags without their values.
func (c Command) FlagNames() (names []string) {
	for _, flag := range c.Flags {
		name, _ := splitFlag(flag)
		names = append(names, name)
	}
	return names
}

// Has reports whether the command has a flag.
func (c Command) Has(flag string) bool { return len(c.values(flag)) > 0 }

// value returns the first value of a flag, or "" if it is absent.
func (c Command) value(flag string) string {
	if values := c.values(flag); len(values) > 0 {
		return values[0]
	}
	return ""
}

func (c Command) values(flag string) (values []string) {
	for _, have := range c.Flags {
		if name, value := splitFlag(have); name == flag {
			values = append(values, value)
		}
	}
	return values
}

func splitFlag(flag string) (name, value string) {
	name, value, hasValue := strings.Cut(flag, "=")
	if !hasValue {
		return name, "true"
	}
	return name, value
}

// arg returns an argument, or "" if there are too few.
func (c Command) arg(i int) string {
	if i >= len(c.Args) {
		return ""
	}
	return c.Args[i]
}

// On returns a command for one container that must succeed.
func On(ct, name string, flags ...string) Command {
	return Command{Name: name, Flags: flags, Args: []string{ct}, Targets: []string{ct}, MustSucceed: true}
}

// Global returns a command without a container that must succeed. It does not ask for confirmation.
func Global(name string, args ...string) Command {
	c := Command{Name: name, Args: args, MustSucceed: true}
	if find(name).traits&confirms != 0 {
		c.Flags = []string{"yes"}
	}
	return c
}

var (
	quotedCommand = regexp.MustCompile(`'vzcluster ([^']+)'`)
	placeholder   = regexp.MustCompile(`\b[A-Z]{2,}\b`)
	viewing       = regexp.MustCompile(`^([a-z]+ )?(show|ls|logs?|events|status|df)\b`)
)

// Remedies reads the commands that a refusal names. It returns those that only show something, and those that the
// table knows. It leaves out the commands that a user would have to complete.
func Remedies(message string, w model.World) (views, remedies []Command) {
	for _, match := range quotedCommand.FindAllStringSubmatch(message, -1) {
		line := match[1]
		if placeholder.MatchString(line) {
			continue
		}
		if viewing.MatchString(line) {
			views = append(views, Command{Name: line})
		} else if remedy, ok := parse(line, w); ok {
			remedies = append(remedies, remedy)
		}
	}
	return views, remedies
}

// parse returns false unless the table has the command, and the line is complete.
func parse(line string, w model.World) (Command, bool) {
	i := slices.IndexFunc(table(), func(r row) bool { return strings.HasPrefix(line+" ", r.name+" ") })
	if i < 0 {
		return Command{}, false
	}
	r := table()[i]
	c := Global(r.name)
	c.MustSucceed = false

	words := strings.Fields(strings.TrimPrefix(line, r.name))
	switches := []string{"force", "ha", "now", "memory", "discard-memory", "start", "offline", "yes"}
	for len(words) > 0 {
		word := words[0]
		words = words[1:]
		flag, isFlag := strings.CutPrefix(word, "--")
		switch {
		case !isFlag:
			c.Args = append(c.Args, word)
		case strings.Contains(flag, "="), slices.Contains(switches, flag):
			c.Flags = append(c.Flags, flag)
		case len(words) == 0:
			return Command{}, false
		default:
			c.Flags = append(c.Flags, flag+"="+words[0])
			words = words[1:]
		}
	}

	if r.traits&ofContainer != 0 && len(c.Args) > 0 {
		c.Targets = resolve(c.Args[0], w)
	}
	return c, len(c.Args) > 0 || r.name == "trash empty"
}

// resolve returns the CTID that an argument means, or nothing.
func resolve(ref string, w model.World) []string {
	if w.Get(model.Container, ref) != nil {
		return []string{ref}
	}
	project, name := splitName(ref)
	if ct := w.Named(model.Container, project, name); ct != "" {
		return []string{ct}
	}
	return nil
}

func splitName(ref string) (project, name string) {
	project, name, qualified := strings.Cut(ref, "/")
	if !qualified {
		return "default", ref
	}
	return project, name
}

// FullName returns PROJECT/NAME of a container or a volume.
func FullName(f model.Facts) string { return f["project"] + "/" + f["name"] }
