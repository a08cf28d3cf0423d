// Package help describes the commands in one model, and renders it as help screens, man pages and a Markdown reference.
//
// The one rule for callers: write the texts of a command without regard to width, and indent the lines that must stay
// as they are; the indented lines after "Example:" or "Examples:" are its examples.
package help

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// Command describes the program, a command or a subcommand. Hidden commands and flags are left out.
type Command struct {
	Path        string // such as "vzcluster host drain"
	Name        string
	Aliases     []string
	Category    string // only for top-level commands
	Summary     string
	Synopsis    string
	Description []Block
	Examples    []string // shell commands, each on one line
	Groups      []Group
	Commands    []*Command
	Parent      *Command // nil for the program
}

// Block is either a paragraph or lines whose layout matters.
type Block struct {
	Paragraph string
	Lines     []string // without their common indentation
}

// Group is a list of flags under a heading.
type Group struct {
	Title string
	Flags []Flag
}

// Flag describes a flag.
type Flag struct {
	Name     string
	Spelling []string // with dashes, the short ones first
	Value    string   // the placeholder, such as SIZE; empty if the flag takes no value
	Text     string   // includes the default and the environment variable
}

// Label returns the flag as it is typed, such as "-o, --output FORMAT".
func (f Flag) Label() string {
	return strings.TrimSpace(strings.Join(f.Spelling, ", ") + " " + f.Value)
}

// Describe returns the model of an application.
func Describe(app *cli.App) *Command {
	root := &Command{
		Path: app.Name, Name: app.Name, Summary: app.Usage, Synopsis: app.Name + " COMMAND [FLAGS] [ARGUMENTS]",
	}
	root.Description, root.Examples = parseDescription(app.Description)
	root.Groups = []Group{{"Global flags", describeFlags(app.Flags)}}
	root.addCommands(app.Commands)
	return root
}

func (c *Command) addCommands(commands []*cli.Command) {
	for _, from := range commands {
		if from.Hidden {
			continue
		}
		sub := &Command{
			Path: c.Path + " " + from.Name, Name: from.Name, Aliases: from.Aliases,
			Category: sentence(strings.ToLower(from.Category)), Summary: from.Usage, Parent: c,
		}
		sub.Description, sub.Examples = parseDescription(from.Description)
		if len(sub.Examples) == 0 {
			sub.Examples = examples(sub.words())
		}
		sub.Groups = groupFlags(sub.words(), describeFlags(from.Flags))
		sub.addCommands(from.Subcommands)
		sub.Synopsis = sub.Path
		switch {
		case len(sub.Commands) > 0 && from.Action != nil:
			sub.Synopsis += " [COMMAND]"
		case len(sub.Commands) > 0:
			sub.Synopsis += " COMMAND"
		case len(sub.Groups) > 0:
			sub.Synopsis += " [FLAGS]"
		}
		sub.Synopsis = strings.TrimSpace(sub.Synopsis + " " + from.ArgsUsage)
		c.Commands = append(c.Commands, sub)
	}
}

// words returns the path without the name of the program.
func (c *Command) words() string {
	_, words, _ := strings.Cut(c.Path, " ")
	return words
}

// Find returns the command that names lead to from c, or nil.
func (c *Command) Find(names ...string) *Command {
	if len(names) == 0 {
		return c
	}
	for _, sub := range c.Commands {
		if sub.Name == names[0] {
			return sub.Find(names[1:]...)
		}
	}
	return nil
}

// All returns c and all commands below it, each before its subcommands.
func (c *Command) All() []*Command {
	all := []*Command{c}
	for _, sub := range c.Commands {
		all = append(all, sub.All()...)
	}
	return all
}

// section is a list of commands under a heading.
type section struct {
	title    string
	commands []*Command
}

// sections returns the subcommands by category, in the order in which the categories first appear.
func (c *Command) sections() []section {
	var all []section
	for _, sub := range c.Commands {
		title := sub.Category
		if title == "" {
			title = "Commands"
		}
		i := slices.IndexFunc(all, func(s section) bool { return s.title == title })
		if i < 0 {
			i = len(all)
			all = append(all, section{title: title})
		}
		all[i].commands = append(all[i].commands, sub)
	}
	return all
}

func describeFlags(flags []cli.Flag) []Flag {
	var all []Flag
	for _, f := range flags {
		if v, ok := f.(cli.VisibleFlag); !ok || v.IsVisible() {
			all = append(all, DescribeFlag(f))
		}
	}
	return all
}

// DescribeFlag returns the model of a flag. The placeholder is the word that the flag's usage puts in backquotes.
func DescribeFlag(from cli.Flag) Flag {
	f := Flag{Name: from.Names()[0]}
	var long []string
	for _, name := range from.Names() {
		if len(name) == 1 {
			f.Spelling = append(f.Spelling, "-"+name)
		} else {
			long = append(long, "--"+name)
		}
	}
	f.Spelling = append(f.Spelling, long...)
	doc, ok := from.(cli.DocGenerationFlag)
	if !ok {
		return f
	}
	f.Text = strings.ReplaceAll(doc.GetUsage(), "`", "")
	if doc.TakesValue() {
		f.Value = "VALUE"
		if parts := strings.Split(doc.GetUsage(), "`"); len(parts) > 2 {
			f.Value = parts[1]
			f.Text = strings.Replace(f.Text, ", as "+f.Value+" (", " (", 1) // the label already shows the format
		}
	}
	if r, ok := from.(cli.RequiredFlag); ok && r.IsRequired() {
		f.Text += " (required)"
	}
	if value := strings.Trim(doc.GetDefaultText(), `"`); !slices.Contains([]string{"", "0", "0s", "false"}, value) {
		f.Text += " (default: " + value + ")"
	}
	for _, name := range doc.GetEnvVars() {
		f.Text += " [$" + name + "]"
	}
	return f
}

// continuation matches a line break inside a shell command, or inside the last column of a table.
var continuation = regexp.MustCompile(` *\\\n\s*|\n {10,}`)

// parseDescription splits a command's description into blocks and examples.
func parseDescription(text string) (blocks []Block, examples []string) {
	inExamples := false
	open := false // the last block can take the next line
	for line := range strings.SplitSeq(continuation.ReplaceAllString(text, " "), "\n") {
		trimmed := strings.TrimSpace(line)
		indented := strings.HasPrefix(line, " ")
		switch {
		case trimmed == "":
			open = false
		case line == "Example:" || line == "Examples:":
			inExamples = true
		case indented && inExamples:
			examples = append(examples, trimmed)
		default:
			if !open || indented != (blocks[len(blocks)-1].Lines != nil) {
				blocks = append(blocks, Block{})
			}
			inExamples = false
			open = true
			if last := &blocks[len(blocks)-1]; indented {
				last.Lines = append(last.Lines, strings.TrimPrefix(line, "  "))
			} else {
				last.Paragraph = strings.TrimSpace(last.Paragraph + " " + trimmed)
			}
		}
	}
	return blocks, examples
}

// sentence returns text with a capital first letter.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	return strings.ToUpper(text[:1]) + text[1:]
}
