package help

import (
	"fmt"
	"strings"
	"time"
)

// ManPages returns the section 1 pages of the program c and all its commands, by file name.
func (c *Command) ManPages(version string, date time.Time) map[string]string {
	pages := map[string]string{}
	for _, cmd := range c.All() {
		// Hyphenation and justification would distort flags and paths.
		header := fmt.Sprintf(".TH %s 1 %s \"%s %s\" \"%[3]s manual\"\n.nh\n.ad l\n",
			roff(strings.ToUpper(cmd.pageName())), date.UTC().Format(time.DateOnly), c.Name, roff(version))
		pages[cmd.pageName()+".1"] = header + cmd.man()
	}
	return pages
}

// pageName returns the name of the command's man page, which is also its anchor in the reference.
func (c *Command) pageName() string { return strings.ReplaceAll(c.Path, " ", "-") }

func (c *Command) man() string {
	const width = Width - 12 // man indents the lines and keeps a right margin
	var b strings.Builder
	fmt.Fprintf(&b, ".SH NAME\n%s \\- %s\n", roff(c.pageName()), roff(c.Summary))
	fmt.Fprintf(&b, ".SH SYNOPSIS\n\\fB%s\\fR%s\n", roff(c.Path), roff(strings.TrimPrefix(c.Synopsis, c.Path)))
	fmt.Fprintf(&b, ".SH DESCRIPTION\n%s.\n", roff(sentence(c.Summary)))
	for _, block := range c.Description {
		if block.Lines == nil {
			fmt.Fprintf(&b, ".PP\n%s\n", roff(block.Paragraph))
		} else {
			fmt.Fprintf(&b, ".PP\n.RS 2\n%s.RE\n", roffLines(fitLines(block.Lines, width)))
		}
	}
	if len(c.Aliases) > 0 {
		fmt.Fprintf(&b, ".PP\nAliases: %s\n", roff(strings.Join(c.Aliases, ", ")))
	}
	if len(c.Commands) > 0 {
		b.WriteString(".SH COMMANDS\n")
	}
	for _, s := range c.sections() {
		if c.Parent == nil {
			fmt.Fprintf(&b, ".SS %s\n", roff(s.title))
		}
		for _, sub := range s.commands {
			fmt.Fprintf(&b, ".TP\n.BR %s (1)\n%s\n", roff(sub.pageName()), roff(sub.Summary))
		}
	}
	if len(c.Groups) > 0 {
		b.WriteString(".SH OPTIONS\n")
	}
	for _, g := range c.Groups {
		if len(c.Groups) > 1 {
			fmt.Fprintf(&b, ".SS %s\n", roff(g.Title))
		}
		for _, f := range g.Flags {
			fmt.Fprintf(&b, ".TP\n\\fB%s\\fR", roff(strings.Join(f.Spelling, ", ")))
			if f.Value != "" {
				fmt.Fprintf(&b, " \\fI%s\\fR", roff(f.Value))
			}
			fmt.Fprintf(&b, "\n%s\n", roff(f.Text))
		}
	}
	if len(c.Examples) > 0 {
		b.WriteString(".SH EXAMPLES\n" + roffLines(breakCommands(c.Examples, width)))
	}
	var related []string
	for p := c.Parent; p != nil; p = p.Parent {
		related = append(related, ".BR "+roff(p.pageName())+" (1)")
	}
	if len(related) > 0 {
		b.WriteString(".SH SEE ALSO\n" + strings.Join(related, ",\n") + "\n")
	}
	return b.String()
}

var roffEscapes = strings.NewReplacer(`\`, `\e`, "-", `\-`, "'", `\(aq`, "`", `\(ga`, `"`, `\(dq`, "~", `\(ti`,
	"^", `\(ha`)

// roff escapes one line of text, so that it is printed with the ASCII characters that a shell needs.
func roff(text string) string {
	if strings.HasPrefix(text, ".") {
		return `\&` + roffEscapes.Replace(text)
	}
	return roffEscapes.Replace(text)
}

func roffLines(lines []string) string {
	text := ".nf\n"
	for _, line := range lines {
		text += roff(line) + "\n"
	}
	return text + ".fi\n"
}
