package command

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// passThroughAfter returns the number of arguments after which the rest of the line belongs to another program, or -1.
func passThroughAfter(command string) int {
	switch command {
	case "vzcluster exec", "vzcluster lab exec":
		return 1
	case "vzcluster runscript":
		return 2
	}
	return -1
}

// Permute reorders a command line for urfave/cli: global flags, command, command flags, "--", arguments. The library
// stops parsing flags at the first argument, so "create 105 --ram 1G" would silently ignore --ram. Permute also rejects
// unknown commands and flags, and translates those of other tools. It does not touch what follows "--" or the command
// that exec runs.
func Permute(app *cli.App, args []string) ([]string, error) {
	p := newPermuter(app, args[1:])
	if err := p.parse(); err != nil {
		return nil, err
	}
	if p.help {
		return append(append(args[:1:1], p.words...), "--help"), nil
	}
	if len(p.words) > 0 && len(p.commands) > 0 && p.command.Action == nil {
		return nil, p.usagef("missing subcommand; use one of: %s", strings.Join(p.names(), ", "))
	}
	if err := p.translateArgs(); err != nil {
		return nil, err
	}
	if lacks := p.missingFlag(); lacks != "" {
		return nil, p.usagef("missing flag --%s", lacks)
	}
	out := slices.Concat(args[:1:1], p.global, p.words, p.flags)
	if len(p.words) > 0 {
		out = append(append(out, "--"), p.args...)
	}
	return out, nil
}

type permuter struct {
	app      *cli.App
	path     string // the command so far, such as "vzcluster host drain"
	commands []*cli.Command
	command  *cli.Command
	rest     []string // not yet parsed
	help     bool
	helpAll  bool   // list all commands
	typed    string // the word of another tool that the command was translated from

	global, words, flags, args []string
	lastArgs                   []string // arguments that were given as flags of another tool
}

func newPermuter(app *cli.App, words []string) *permuter {
	return &permuter{app: app, path: "vzcluster", commands: app.Commands, rest: words}
}

func (p *permuter) parse() error {
	for len(p.rest) > 0 {
		if err := p.next(); err != nil {
			return err
		}
	}
	return nil
}

func (p *permuter) usagef(format string, args ...any) error {
	return api.Errorf(api.CodeUsage, fmt.Sprintf("see '%s --help'", p.path), format, args...)
}

// missingFlag returns the first required flag that is missing. Left to itself, urfave/cli would print the whole help.
func (p *permuter) missingFlag() string {
	if p.command == nil {
		return ""
	}
	for _, f := range p.command.Flags {
		name := f.Names()[0]
		if r, ok := f.(cli.RequiredFlag); ok && r.IsRequired() && !p.has(name) {
			return name
		}
	}
	return ""
}

// has reports whether a flag of the command was given.
func (p *permuter) has(name string) bool {
	return slices.ContainsFunc(p.flags, func(given string) bool { return strings.HasPrefix(given+"=", "--"+name+"=") })
}

func (p *permuter) popValue(flag string) (string, error) {
	if len(p.rest) == 0 {
		return "", p.usagef("flag %s needs a value", flag)
	}
	return p.pop(), nil
}

func (p *permuter) pop() string {
	word := p.rest[0]
	p.rest = p.rest[1:]
	return word
}

func (p *permuter) next() error {
	word := p.pop()
	switch {
	// As in "run web -- nginx -g ...".
	case word == "--" && p.command != nil && findFlag(p.command.Flags, "command") != nil:
		for len(p.rest) > 0 {
			p.flags = append(p.flags, "--command="+p.pop())
		}
	case word == "--":
		p.args = append(p.args, p.rest...)
		p.rest = nil
	case len(word) > 1 && word[0] == '-' && !strings.ContainsAny(word[1:2], "0123456789"): // -1G is an argument
		return p.flag(word)
	case len(p.commands) > 0 && word == "help":
		p.help = true
	case len(p.commands) > 0:
		if done, err := p.translate(word); done {
			return err
		}
		return p.enter(word)
	default:
		p.args = append(p.args, word)
		switch after := passThroughAfter(p.path); {
		case len(p.args) == after && !p.flagsFollow():
			if len(p.rest) > 0 && p.rest[0] == "--" {
				p.pop()
			}
			p.args = append(p.args, p.rest...)
			p.rest = nil
		case after > 0 && len(p.args) > after: // the other program has begun, so a later "--" is its own
			p.args = append(p.args, p.rest...)
			p.rest = nil
		}
	}
	return nil
}

// flagsFollow reports whether flags stand between the container and the command of exec, as in "exec web -it -- sh".
func (p *permuter) flagsFollow() bool {
	if p.path != "vzcluster exec" || p.has("selector") || p.has("all") {
		return false
	}
	return slices.Index(p.rest, "--") > 0 && strings.HasPrefix(p.rest[0], "-")
}

func (p *permuter) lookUp(word string) *cli.Command {
	for _, c := range p.commands {
		if c.HasName(word) {
			return c
		}
	}
	return nil
}

// enter descends into the subcommand named word.
func (p *permuter) enter(word string) error {
	next := p.lookUp(word)
	if next == nil {
		hint := ""
		if near := cmp.Or(p.findNested(word), Suggest(word, p.names())); near != "" {
			hint = fmt.Sprintf(" (did you mean %q?)", near)
		} else if p.command != nil {
			hint = "; use one of: " + strings.Join(p.names(), ", ")
		}
		if p.path == "vzcluster snapshot" { // as in 'lxc snapshot CT NAME'
			hint += "; create a snapshot with 'vzcluster snapshot create CT [NAME]'"
		}
		return p.usagef("unknown command %q%s", word, hint)
	}
	p.command = next
	p.commands = p.command.Subcommands
	p.path += " " + p.command.Name
	p.words = append(p.words, p.command.Name)
	if p.command.SkipFlagParsing {
		p.args = p.rest
		p.rest = nil
	}
	return nil
}

func (p *permuter) names() []string {
	var names []string
	for _, c := range p.commands {
		if !c.Hidden {
			names = append(names, c.Name)
		}
	}
	return names
}

// findNested returns the path of a nested command named word, such as "host wake" for "wake".
func (p *permuter) findNested(word string) string {
	for _, c := range p.commands {
		if !c.Hidden && c.Command(word) != nil && !isDisruptive(word) {
			return c.Name + " " + word
		}
	}
	return ""
}

// flag parses --name, --name=value, -n value, -nvalue or combined short flags.
func (p *permuter) flag(word string) error {
	name, value, hasValue := strings.Cut(strings.TrimLeft(word, "-"), "=")
	valueFollows := len(p.rest) > 0 && !strings.HasPrefix(p.rest[0], "-")
	valueGiven := hasValue || valueFollows
	if hostname, _ := p.find("hostname"); name == "h" && hostname != nil && valueGiven {
		// It does in Docker.
		return api.Errorf(api.CodeUsage, "use --hostname NAME, or --help for the help", "flag -h takes no value")
	}
	if name == "h" || name == "help" {
		p.help = true
		return nil
	}
	if p.help && isOneOf("all|a", name) {
		p.helpAll = true
		return nil
	}
	if name == "version" && p.command == nil {
		return p.enter(name)
	}
	if f, global := p.find(name); f != nil {
		return p.take(f, global, word, value, hasValue)
	}
	if f, ok := p.findForeign(name); ok {
		return p.takeForeign(f, word, value, hasValue)
	}
	if short := word[1:]; word[1] != '-' {
		f, _ := p.find(short[:1])
		if _, foreign := p.findForeign(short[:1]); f != nil || foreign {
			return p.shortFlags(short)
		}
	}
	hint := ""
	if near := Suggest(name, p.flagNames()); near != "" {
		hint = fmt.Sprintf(" (did you mean --%s?)", near)
	}
	return p.usagef("unknown flag %s%s", strings.SplitN(word, "=", 2)[0], hint)
}

// shortFlags parses -itx as -i -t -x. A flag that needs a value consumes the rest of the word.
func (p *permuter) shortFlags(letters string) error {
	for i := range letters {
		f, global := p.find(letters[i : i+1])
		word := "-" + letters[i:i+1]
		if f == nil {
			foreign, ok := p.findForeign(word[1:])
			rest := letters[i+1:]
			switch {
			case !ok:
				return p.usagef("unknown flag %s", word)
			case foreign.means != ignored:
				return p.takeForeign(foreign, word, strings.TrimPrefix(rest, "="), rest != "")
			}
			continue
		}
		if rest := letters[i+1:]; !isBool(f) && rest != "" {
			return p.take(f, global, word, strings.TrimPrefix(rest, "="), true)
		}
		if err := p.take(f, global, word, "", false); err != nil {
			return err
		}
	}
	return nil
}

func (p *permuter) take(f cli.Flag, global bool, word, value string, hasValue bool) (err error) {
	if !hasValue && !isBool(f) {
		if value, err = p.popValue(word); err != nil {
			return err
		}
	}
	name, value := p.translateValue(f.Names()[0], value)
	out := "--" + name
	if hasValue || !isBool(f) {
		out += "=" + value
	}
	if global {
		p.global = append(p.global, out)
	} else {
		p.flags = append(p.flags, out)
	}
	return nil
}

// find looks for a flag in the command, then among the global ones.
func (p *permuter) find(name string) (f cli.Flag, global bool) {
	if p.command != nil {
		name = cmp.Or(renamedFlag(name), name)
		if f := findFlag(p.command.Flags, name); f != nil {
			return f, false
		}
	}
	return findFlag(p.app.Flags, name), true
}

// renamedFlag returns the current name of a flag whose former name is still accepted, or "".
func renamedFlag(former string) string {
	return map[string]string{
		"wait-for-room":  "wait-for-capacity",
		"moves-per-host": "migrations-per-host",
		"host-move-rate": "host-migration-rate",
		"move-rate":      "migration-rate",
	}[former]
}

func (p *permuter) flagNames() []string {
	flags := p.app.Flags
	if p.command != nil {
		flags = slices.Concat(p.command.Flags, flags)
	}
	var names []string
	for _, f := range flags {
		names = append(names, f.Names()[0])
	}
	return names
}

func findFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

func isBool(f cli.Flag) bool {
	_, ok := f.(*cli.BoolFlag)
	return ok
}
