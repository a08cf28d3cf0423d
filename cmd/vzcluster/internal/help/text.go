package help

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Width is the number of columns of a help screen.
const Width = 80

const (
	indent = "  "
	// maxLabel is the widest label that shares its line with its text.
	maxLabel = 24
)

// Overview returns the first help screen of the program c, with only the everyday commands.
func (c *Command) Overview() string {
	var s screen
	s.heading(c)
	var tables []table
	for _, sel := range FirstScreen() {
		t := table{title: sel.Title}
		for _, name := range sel.Names {
			if sub := c.Find(name); sub != nil {
				t.rows = append(t.rows, row{name, sub.Summary})
			}
		}
		tables = append(tables, t)
	}
	s.tables(tables)
	s.tables([]table{{"Learn more", []row{
		{c.Name + " help COMMAND", "show the flags and examples of a command"},
		{c.Name + " help --all", "list all commands and the global flags"},
	}}})
	return s.String()
}

// Text returns the complete help screen of c.
func (c *Command) Text() string {
	var s screen
	s.heading(c)
	if len(c.Aliases) > 0 {
		s.fill("Aliases: ", indent, strings.Join(c.Aliases, ", "))
	}
	for _, b := range c.Description {
		s.WriteString("\n")
		if b.Lines == nil {
			s.fill("", "", b.Paragraph)
		}
		s.lines(indent, fitLines(b.Lines, Width-len(indent)))
	}
	if len(c.Examples) > 0 {
		s.WriteString("\nExamples:\n")
		s.lines(indent, breakCommands(c.Examples, Width-len(indent)))
	}
	var commands, flags []table
	for _, sec := range c.sections() {
		t := table{title: sec.title}
		for _, sub := range sec.commands {
			t.rows = append(t.rows, row{sub.Name, sub.Summary})
		}
		commands = append(commands, t)
	}
	for _, g := range c.Groups {
		t := table{title: g.Title}
		for _, f := range g.Flags {
			t.rows = append(t.rows, row{f.Label(), f.Text})
		}
		flags = append(flags, t)
	}
	s.tables(commands)
	s.tables(flags)
	s.WriteString("\n")
	if program, _, _ := strings.Cut(c.Path, " "); len(c.Commands) > 0 {
		s.fill("", "", fmt.Sprintf("Run '%s help %s COMMAND' for details.", program, c.words()))
	} else {
		s.fill("", "", fmt.Sprintf("Run '%s help --all' for the global flags, such as -o json.", program))
	}
	return s.String()
}

type row struct{ label, text string }

type table struct {
	title string
	rows  []row
}

// screen collects the lines of a help screen.
type screen struct{ strings.Builder }

func (s *screen) heading(c *Command) {
	s.fill("", "", sentence(c.Summary)+".")
	s.WriteString("\n")
	s.fill("Usage: ", indent+indent, c.Synopsis)
}

// fill writes text in lines that fit. The first line starts with first, and the others with rest.
func (s *screen) fill(first, rest, text string) { s.lines("", wrap(first, rest, text, Width)) }

func (s *screen) lines(margin string, lines []string) {
	for _, line := range lines {
		s.WriteString(margin + line + "\n")
	}
}

// unbreakable matches a word. It keeps the start of a remark such as "(default: 2G)" together with the next word.
var unbreakable = regexp.MustCompile(`(?:\(\w+: )?\S+`)

func wrap(first, rest, text string, width int) (lines []string) {
	line := first
	for i, word := range unbreakable.FindAllString(text, -1) {
		switch {
		case i == 0:
			line += word
		case columns(line)+1+columns(word) <= width:
			line += " " + word
		default:
			lines = append(lines, line)
			line = rest + word
		}
		for columns(line) > width { // the word is longer than a line
			head := string([]rune(line)[:width])
			if cut := strings.LastIndexAny(head, "],/|"); cut > len(rest) {
				head = head[:cut+1]
			}
			lines = append(lines, head)
			line = rest + line[len(head):]
		}
	}
	return append(lines, strings.TrimRight(line, " "))
}

var beforeLastColumn = regexp.MustCompile(`^.{0,40}  `)

// fitLines returns the lines of a block. If one is too long, its last column continues on the next lines.
func fitLines(block []string, width int) (lines []string) {
	for _, line := range block {
		if columns(line) <= width {
			lines = append(lines, line)
			continue
		}
		head := beforeLastColumn.FindString(line)
		lines = append(lines, wrap(head, strings.Repeat(" ", max(columns(head), len(indent))), line[len(head):],
			width)...)
	}
	return lines
}

// tables writes tables whose texts all start in the same column.
func (s *screen) tables(tables []table) {
	widest := len(indent)
	for _, t := range tables {
		for _, r := range t.rows {
			if n := columns(r.label); n <= maxLabel {
				widest = max(widest, n)
			}
		}
	}
	margin := indent + strings.Repeat(" ", widest+2)
	for _, t := range tables {
		if len(t.rows) > 0 {
			s.WriteString("\n" + t.title + ":\n")
		}
		for _, r := range t.rows {
			if columns(r.label) > widest {
				s.fill(indent, indent+indent, r.label)
				s.fill(margin, margin, r.text)
			} else {
				s.fill(fmt.Sprintf("%s%-*s  ", indent, widest, r.label), margin, r.text)
			}
		}
	}
}

func columns(text string) int { return utf8.RuneCountInString(text) }

// shellPiece matches a comment, or a shell word together with the flag before it.
var shellPiece = regexp.MustCompile(`#.*|(?:-[\w-]+ +)?(?:'[^']*'|"[^"]*"|[^\s'"#-])(?:'[^']*'|"[^"]*"|\S)*|\S+`)

// breakCommands breaks shell commands into lines of at most width columns that can still be pasted into a shell.
func breakCommands(commands []string, width int) (lines []string) {
	const mark = ` \`
	for _, command := range commands {
		if columns(command) <= width {
			lines = append(lines, command)
			continue
		}
		pieces := shellPiece.FindAllString(command, -1)
		if last := len(pieces) - 1; last > 0 && strings.HasPrefix(pieces[last], "#") {
			lines = append(lines, pieces[last])
			pieces = pieces[:last]
		}
		line := pieces[0]
		for _, piece := range pieces[1:] {
			if columns(line+" "+piece+mark) > width {
				lines = append(lines, line+mark)
				line = indent + indent + piece
			} else {
				line += " " + piece
			}
		}
		lines = append(lines, line)
	}
	return lines
}
