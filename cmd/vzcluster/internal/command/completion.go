package command

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// bashCompletion calls the hidden complete command. If that prints nothing, bash completes file names.
const bashCompletion = `_vzcluster() {
    local IFS=$'\n'
    COMPREPLY=($("${COMP_WORDS[0]}" complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null))
}
complete -o default -F _vzcluster vzcluster
`

func completionCommand() *cli.Command {
	return &cli.Command{
		Name: "completion", Usage: "print the bash completion script", ArgsUsage: "[bash]",
		Description: `Enable completion in the current shell:
  eval "$(vzcluster completion)"

Enable it for all users:
  vzcluster completion > /etc/bash_completion.d/vzcluster`,
		Action: WithEnv(0, 1, func(e *Env, c *cli.Context) error {
			if shell := c.Args().First(); shell != "" && shell != "bash" {
				return Usagef(c, "unsupported shell %q; only bash is supported", shell)
			}
			fmt.Fprint(e.Stdout, bashCompletion)
			return nil
		}),
	}
}

// completeCommand prints completions. Its arguments are the words typed so far; the last one is incomplete.
func completeCommand() *cli.Command {
	return &cli.Command{Name: "complete", Hidden: true, Action: WithClient(1, -1, func(ctx context.Context, e *Env, c *cli.Context, cl *client.Client) error {
		words := c.Args().Slice()
		last := words[len(words)-1]
		fixed, kind := nextWords(c.App, words[:len(words)-1], strings.HasPrefix(last, "-"))
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // do not block the shell
		defer cancel()
		for _, word := range append(fixed, listNames(ctx, cl, kind)...) {
			if strings.HasPrefix(word, last) {
				fmt.Fprintln(e.Stdout, word)
			}
		}
		return nil
	})}
}

// nextWords returns what can follow words: either fixed words, or the kind of name that the help expects there (CT,
// HOST or TEMPLATE).
func nextWords(app *cli.App, words []string, option bool) (fixed []string, kind string) {
	p := &permuter{app: app, path: "vzcluster", commands: app.Commands, rest: words}
	for len(p.rest) > 0 {
		if word := p.rest[0]; len(p.rest) == 1 && strings.HasPrefix(word, "-") {
			if f, _ := p.find(strings.TrimLeft(word, "-")); f != nil && !isBool(f) {
				return nil, flagValueKind(f)
			}
		}
		if p.next() != nil {
			return nil, ""
		}
	}
	switch {
	case option:
		for _, name := range p.flagNames() {
			fixed = append(fixed, "--"+name)
		}
		return fixed, ""
	case len(p.commands) > 0:
		return p.names(), ""
	case p.command == nil:
		return nil, ""
	}
	usage := strings.Fields(p.command.ArgsUsage)
	if n := len(p.args); n < len(usage) {
		return nil, strings.Trim(strings.Split(usage[n], ",")[0], "[].")
	} else if n > 0 && len(usage) > 0 && strings.Contains(usage[len(usage)-1], "...") {
		return nil, strings.Trim(usage[len(usage)-1], "[].")
	}
	return nil, ""
}

func flagValueKind(f cli.Flag) string {
	if f.Names()[0] == "template" {
		return "TEMPLATE"
	}
	if d, ok := f.(cli.DocGenerationFlag); ok && strings.Contains(d.GetUsage(), "`HOST`") {
		return "HOST"
	}
	return ""
}

// listNames returns the sorted names of a kind of object, or nothing if the agent does not respond.
func listNames(ctx context.Context, cl *client.Client, kind string) (names []string) {
	switch kind {
	case "CT":
		list, _ := cl.List(ctx)
		names = view.Strings(list, func(c api.ContainerSummary) string { return cl.NameOf(c.Project, c.Name) })
	case "HOST":
		hosts, _ := cl.Hosts(ctx)
		names = view.Strings(hosts, func(h api.Host) string { return h.Name })
	case "TEMPLATE":
		ts, _ := cl.Templates(ctx)
		names = view.Templates(ts).Names
	}
	slices.Sort(names)
	return names
}
