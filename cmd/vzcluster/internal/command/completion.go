package command

import (
	"context"
	"embed"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/help"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// scripts holds one completion script for each shell. They all call the hidden complete command.
//
//go:embed scripts
var scripts embed.FS

// completionTimeout limits how long an agent that does not respond can block the shell.
const completionTimeout = 2 * time.Second

func completionCommand() *cli.Command {
	return &cli.Command{
		Name: "completion", Usage: "print the completion script for a shell", ArgsUsage: "bash|zsh|fish",
		Description: `The script completes commands, flags, and the names of containers, hosts and other objects. The Debian
package installs it for all three shells. Otherwise, add one of the examples to the startup file of your shell.

Examples:
  eval "$(vzcluster completion bash)"   # ~/.bashrc
  eval "$(vzcluster completion zsh)"    # ~/.zshrc, after compinit
  vzcluster completion fish | source    # ~/.config/fish/config.fish`,
		Action: WithEnv(1, 1, func(e *Env, c *cli.Context) error {
			script, err := scripts.ReadFile("scripts/vzcluster." + c.Args().First())
			if err != nil {
				return Usagef(c, "unsupported shell %q; use bash, zsh or fish", c.Args().First())
			}
			_, err = e.Stdout.Write(script)
			return err
		}),
	}
}

// completeCommand prints completions. Its arguments are the words typed so far; the last one is incomplete. Each line
// is a word, optionally followed by a tab and a description. The line ":files" asks the shell to complete file names.
func completeCommand() *cli.Command {
	return &cli.Command{Name: "complete", Hidden: true, Action: WithEnv(1, -1, func(e *Env, c *cli.Context) error {
		words := c.Args().Slice()
		last := words[len(words)-1]
		p := newPermuter(c.App, words[:len(words)-1])
		next := p.expect(last)
		if next.kind == "FILE" {
			fmt.Fprintln(e.Stdout, ":files")
			return nil
		}
		for _, choice := range append(next.choices, e.completeNames(c, p, next.kind)...) {
			if strings.HasPrefix(next.prefix+choice, last) {
				fmt.Fprintln(e.Stdout, next.prefix+choice)
			}
		}
		return nil
	})}
}

// expectation says what can complete a word.
type expectation struct {
	prefix  string   // the part of the word that is already complete, such as "--host="
	choices []string // fixed words
	kind    string   // the kind of object whose names fit, such as CT
}

// expect parses the complete words, and returns what can complete the word last.
func (p *permuter) expect(last string) expectation {
	for len(p.rest) > 0 {
		if word := p.rest[0]; len(p.rest) == 1 && strings.HasPrefix(word, "-") {
			if f, _ := p.find(strings.TrimLeft(word, "-")); f != nil && !isBool(f) {
				return expectValue(f)
			}
		}
		if p.rest[0] == "--" || p.next() != nil {
			return expectation{}
		}
		if own := passThroughAfter(p.path); own > 0 && len(p.args) >= own {
			return expectation{}
		}
	}
	name, _, hasValue := strings.Cut(last, "=")
	var next expectation
	switch {
	case strings.HasPrefix(last, "-") && hasValue:
		if f, _ := p.find(strings.TrimLeft(name, "-")); f != nil && !isBool(f) {
			next = expectValue(f)
			next.prefix = name + "="
		}
	case strings.HasPrefix(last, "-"):
		next.choices = p.flagChoices()
	case len(p.commands) > 0:
		for _, c := range p.commands {
			if !c.Hidden {
				next.choices = append(next.choices, c.Name+"\t"+c.Usage)
			}
		}
		if p.command == nil && !p.help {
			next.choices = append(next.choices, "help\tshow the help of a command")
		}
	case p.command != nil && !p.help:
		next = p.expectArgument(last)
	}
	return next
}

func (p *permuter) flagChoices() []string {
	choices := []string{"--help\tshow the help"}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(p.flagNames()))) {
		f, _ := p.find(name)
		if v, ok := f.(cli.VisibleFlag); !ok || v.IsVisible() {
			choices = append(choices, "--"+name+"\t"+help.DescribeFlag(f).Text)
		}
	}
	return choices
}

// valueList matches the values that a flag's help lists after its placeholder, as in "FORMAT: table, wide or json".
var valueList = regexp.MustCompile(
	`[A-Z](?::| is| for [a-z ]+:) ((?:[a-z-]+(?: \(default\))?, )*[a-z-]+(?: \(default\))? or [a-z-]+)(?:$| \()`,
)

// expectValue derives the values of a flag from its name and its help.
func expectValue(from cli.Flag) expectation {
	f := help.DescribeFlag(from)
	if m := valueList.FindStringSubmatch(f.Text); m != nil {
		return expectation{
			choices: strings.Fields(strings.NewReplacer(",", "", " or ", " ", "(default)", "").Replace(m[1])),
		}
	}
	if strings.HasPrefix(f.Value, "NAME") { // as in --template NAME
		return expectation{kind: strings.ToUpper(f.Name)}
	}
	return expectation{kind: placeholderKind(f.Value)}
}

// expectArgument derives the next argument from the command's synopsis.
func (p *permuter) expectArgument(last string) expectation {
	usage := strings.Fields(p.command.ArgsUsage)
	n := len(p.args)
	if n >= len(usage) {
		if n = len(usage) - 1; n < 0 || !strings.Contains(usage[n], "...") {
			return expectation{}
		}
	}
	placeholder := strings.Trim(usage[n], "[].")
	topic := p.words[0]
	creates := slices.Contains([]string{"create", "import", "build"}, p.command.Name)
	removesByName := placeholder == "NAME" && p.command.Name == "rm"
	addsByName := placeholder == "NAME" && p.command.Name == "add"
	namesObject := isOneOf("NAME|ID", placeholder) && len(p.words) > 1
	objectExists := !creates || len(p.words) > 2
	switch {
	case topic == "backup" && removesByName:
		return expectation{kind: strings.ToUpper(p.words[1])} // a target or a schedule
	case topic == "snapshot" && removesByName && len(p.words) > 2:
		return expectation{kind: "SNAPSHOT-SCHEDULE"}
	case topic == "backup" && placeholder == "NAME", isOneOf("snapshot|notify", topic) && addsByName:
		return expectation{}
	case strings.Contains(placeholder, "|") && placeholder == strings.ToLower(placeholder):
		return expectation{choices: strings.Split(placeholder, "|")}
	case strings.HasPrefix(placeholder, "CT[,"):
		return expectation{kind: "CT", prefix: last[:strings.LastIndex(last, ",")+1]}
	case placeholder == "CT" && isOneOf("trash|undelete", topic):
		return expectation{kind: "TRASH"}
	case namesObject && objectExists:
		if placeholder == "ID" && isOneOf("user|account", topic) { // the ID of an API token
			return expectation{}
		}
		return expectation{kind: strings.ToUpper(topic)} // as in "volume rm NAME"
	}
	return expectation{kind: placeholderKind(placeholder)}
}

var pathPlaceholder = regexp.MustCompile(`^(FILE|DIR|CERT$|KEY$|DEST$|CT:SOURCE$)`)

func placeholderKind(placeholder string) string {
	if pathPlaceholder.MatchString(placeholder) {
		return "FILE"
	}
	if placeholder == "USER" { // a user inside a container
		return ""
	}
	return placeholder
}

// plainName matches the names that are safe to insert into a command line without quotes.
var plainName = regexp.MustCompile(`^\w[\w./@+-]*$`)

// completeNames returns the sorted names of a kind of object. It returns nothing if the agent does not respond.
func (e *Env) completeNames(c *cli.Context, p *permuter, kind string) (names []string) {
	if kind == "CONTEXT" {
		f, _ := e.Contexts().Load()
		names = append(slices.Collect(maps.Keys(f.Contexts)), contexts.Local)
	} else if kind != "" {
		for _, given := range p.global { // the line may select another agent or project
			name, value, _ := strings.Cut(strings.TrimPrefix(given, "--"), "=")
			for _, alias := range findFlag(c.App.Flags, name).Names() {
				_ = c.Set(alias, value)
			}
		}
		cl, err := e.Client(c)
		if err != nil {
			return nil
		}
		defer cl.Close()
		ctx, cancel := context.WithTimeout(c.Context, completionTimeout)
		defer cancel()
		names = listNames(ctx, cl, kind, p.args)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return !plainName.MatchString(name) })
}

// listNames asks the agent for the names of a kind of object. args are the arguments typed so far.
func listNames(ctx context.Context, cl *client.Client, kind string, args []string) []string {
	switch kind {
	case "CT":
		list, _ := cl.List(ctx)
		return view.Strings(list, func(c api.ContainerSummary) string { return cl.NameOf(c.Project, c.Name) })
	case "TRASH":
		list, _ := cl.Trash(ctx)
		return view.Strings(list, func(c api.Container) string { return cl.NameOf(c.Project, c.Name) })
	case "HOST":
		list, _ := cl.Hosts(ctx)
		return view.Strings(list, func(h api.Host) string { return h.Name })
	case "TEMPLATE":
		list, _ := cl.Templates(ctx)
		return view.Templates(list).Names
	case "NETWORK":
		list, _ := cl.Networks(ctx)
		return view.Strings(list, func(n api.Network) string { return cl.NameOf(n.Project, n.Name) })
	case "VOLUME":
		list, _ := cl.Volumes(ctx)
		return view.Strings(list, func(v api.Volume) string { return cl.NameOf(v.Project, v.Name) })
	case "STORAGE":
		list, _ := cl.StoragePools(ctx)
		return view.Strings(list, func(p api.StoragePool) string { return p.Name })
	case "PROJECT":
		list, _ := cl.Projects(ctx)
		return view.Strings(list, func(p api.Project) string { return p.Name })
	case "USER":
		list, _ := cl.Users(ctx)
		return view.Strings(list, func(u api.User) string { return u.Name })
	case "OPERATION", "PLAN":
		list, _ := cl.Operations(ctx)
		list = slices.DeleteFunc(list, func(o api.Operation) bool { return kind == "PLAN" && !o.IsPlan() })
		return view.Strings(list, func(o api.Operation) string { return o.ID })
	case "BACKUP":
		list, _ := cl.Backups().List(ctx, "", "")
		return view.Strings(view.Backups(list).Rows, func(row []string) string { return row[0] })
	case "TARGET":
		list, _ := cl.Backups().Targets(ctx)
		return view.BackupTargets(list).Names
	case "NOTIFY":
		list, _ := cl.NotificationTargets(ctx)
		return view.NotificationTargets(list).Names
	case "SCHEDULE":
		list, _ := cl.Backups().Schedules(ctx)
		return view.Strings(list, func(s api.BackupSchedule) string { return s.Name })
	case "SNAPSHOT-SCHEDULE":
		list, _ := cl.SnapshotSchedules(ctx)
		return view.Strings(list, func(s api.Schedule) string { return s.Name })
	case "SNAPSHOT":
		if len(args) > 0 {
			ct, _ := cl.Container(ctx, args[0])
			return view.Strings(ct.Snapshots, func(s api.Snapshot) string { return s.Name })
		}
	}
	return nil
}
