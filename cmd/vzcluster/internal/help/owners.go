package help

import (
	"fmt"
	"slices"
	"strings"
)

// minSharedFlags is the number of repeated flags from which a link is easier to read than their rows.
const minSharedFlags = 4

// flagOwners maps each row of a table of flags to the command under which the Markdown reference always describes it.
type flagOwners map[flagRow]*Command

type flagRow struct{ title, label, text string }

// newFlagOwners gives each row to the command with the most flags, so that one command has a complete list.
func newFlagOwners(commands []*Command) flagOwners {
	commands = slices.Clone(commands)
	slices.SortStableFunc(commands, func(a, b *Command) int { return len(b.rows()) - len(a.rows()) })

	owners := flagOwners{}
	for _, c := range commands {
		for _, row := range c.rows() {
			if owners[row] == nil {
				owners[row] = c
			}
		}
	}
	return owners
}

func (c *Command) rows() []flagRow {
	var rows []flagRow
	for _, g := range c.Groups {
		for _, f := range g.Flags {
			rows = append(rows, g.row(f))
		}
	}
	return rows
}

func (g Group) row(f Flag) flagRow { return flagRow{g.Title, f.Label(), f.Text} }

// write writes a group of c's flags. If another command owns many of them, it only names those, with a link.
func (o flagOwners) write(b *strings.Builder, c *Command, g Group) {
	other := o.mainOwner(c, g)
	var rows, names []string
	for _, f := range g.Flags {
		if o[g.row(f)] == other {
			names = append(names, "`--"+f.Name+"`")
		} else {
			rows = append(rows, fmt.Sprintf("| `%s` | %s |\n", cell(f.Label()), cell(markdownText(f.Text))))
		}
	}

	if len(rows) > 0 {
		fmt.Fprintf(b, "\n| %s | Description |\n|---|---|\n%s", g.Title, strings.Join(rows, ""))
	}
	if len(names) > 0 {
		fmt.Fprintf(b, "\n%s, as for [`%s`](#%s): %s.\n", g.Title, other.words(), other.pageName(),
			strings.Join(names, ", "))
	}
}

// mainOwner returns the first command other than c that owns minSharedFlags of the group, or nil.
func (o flagOwners) mainOwner(c *Command, g Group) *Command {
	counts := map[*Command]int{}
	for _, f := range g.Flags {
		owner := o[g.row(f)]
		counts[owner]++
		if owner != c && counts[owner] == minSharedFlags {
			return owner
		}
	}
	return nil
}
