package view

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/vzcluster/vzcluster/agent/api"
)

const (
	gap         = 2  // spaces between columns
	minBroken   = 12 // words in other columns are broken at this width before a name is broken
	minSentence = 24 // optional columns are omitted before a column of sentences gets narrower than this
)

// column is one column of a table, with its header as the first cell.
type column struct {
	cells []string
	width int
	least int // the narrowest width that breaks no word
}

func newColumn(cells []string) column {
	c := column{cells: cells, least: length(cells[0])}
	for _, cell := range cells {
		c.width = max(c.width, length(cell))
	}
	return c
}

// measure sets c.least. A column that is cut has no words to keep whole.
func (c *column) measure(cut bool) {
	for _, cell := range c.cells {
		if cut || strings.Contains(cell, " ") {
			c.least = max(c.least, min(length(cell), minSentence))
		}
		for _, word := range words(cell) {
			if !cut {
				c.least = max(c.least, length(strings.TrimSpace(word)))
			}
		}
	}
}

func (v View) table(l Layout) string {
	count := len(v.Header)
	if !l.Wide {
		count -= v.WideColumns
	}
	columns := make([]column, count)
	for i := range columns {
		columns[i] = newColumn(append([]string{v.Header[i]},
			Strings(v.Rows, func(row []string) string { return api.Printable(row[i]) })...))
	}
	if l.Width > 0 {
		columns = v.fit(columns, l.Width)
	}
	var b strings.Builder
	lines := make([][]string, len(columns))
	for row := range len(v.Rows) + 1 {
		height := 0
		for i, c := range columns {
			if cell := c.cells[row]; v.CutLast && i == len(columns)-1 && length(cell) > c.width {
				lines[i] = []string{string([]rune(cell)[:c.width-1]) + "…"}
			} else {
				lines[i] = wrap(cell, c.width)
			}
			height = max(height, len(lines[i]))
		}
		for n := range height {
			line := ""
			for i, c := range columns {
				text := ""
				if n < len(lines[i]) {
					text = lines[i][n]
				}
				line += pad(text, c.width+gap)
			}
			b.WriteString(strings.TrimRight(line, " ") + "\n")
		}
	}
	return b.String()
}

// fit makes a table at most width wide. It wraps lists and sentences, then omits optional columns, and breaks words
// only if that is not enough.
func (v View) fit(columns []column, width int) []column {
	total := func(of func(column) int) int {
		sum := -gap
		for _, c := range columns {
			sum += of(c) + gap
		}
		return sum
	}
	for i := range columns {
		columns[i].measure(v.CutLast && i == len(columns)-1)
	}
	for _, name := range v.Optional {
		if total(func(c column) int { return c.least }) > width {
			columns = slices.DeleteFunc(columns, func(c column) bool { return c.cells[0] == name })
		}
	}
	excess := total(func(c column) int { return c.width }) - width
	for _, floor := range []func(column) int{
		func(c column) int { return c.least },
		func(c column) int {
			if c.cells[0] == "NAME" { // users copy it into the next command
				return c.least
			}
			return max(length(c.cells[0]), min(c.least, minBroken))
		},
		func(c column) int { return max(length(c.cells[0]), 2) },
	} {
		for ; excess > 0; excess-- {
			widest := -1
			for i, c := range columns {
				wider := widest < 0 || c.width > columns[widest].width
				if c.width > floor(c) && wider {
					widest = i
				}
			}
			if widest < 0 {
				break
			}
			columns[widest].width--
		}
	}
	return columns
}

// record lays out one object, with a name and its value on each line.
func record(pairs []string, width int) string {
	indent := 0
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			indent = max(indent, length(pairs[i])+gap)
		}
	}
	var b strings.Builder
	for i := 0; i+1 < len(pairs); i += 2 {
		name := pairs[i]
		for value := range strings.SplitSeq(pairs[i+1], "\n") {
			if value = api.Printable(value); value == "" {
				continue
			}
			if n := length(value); len(words(value)) == 1 && indent+n > width && gap+n <= width { // such as a digest
				b.WriteString(strings.TrimPrefix(name+"\n", "\n") + pad("", gap) + value + "\n")
				name = ""
				continue
			}
			for _, line := range wrap(value, width-indent) {
				b.WriteString(pad(name, indent) + line + "\n")
				name = ""
			}
		}
	}
	return b.String()
}

// prose wraps each line of text, and indents the continuation.
func prose(text string, width int) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if line = strings.TrimSuffix(line, "\n"); length(line) > width {
			line = strings.Join(wrap(line, width-gap), "\n"+pad("", gap))
		}
		b.WriteString(line + "\n")
	}
	return b.String()
}

// wrap breaks text into lines of at most width characters, after a space or a comma if possible. A width below 1 means
// no limit.
func wrap(text string, width int) (lines []string) {
	if width < 1 || length(text) <= width {
		return []string{text}
	}
	line := ""
	for _, word := range words(text) {
		if strings.TrimSpace(line) != "" && length(strings.TrimRight(line+word, " ")) > width {
			lines = append(lines, strings.TrimRight(line, " "))
			line = ""
		}
		for line += word; length(strings.TrimRight(line, " ")) > width; {
			letters := []rune(line)
			lines = append(lines, string(letters[:width]))
			line = string(letters[width:])
		}
	}
	return append(lines, strings.TrimRight(line, " "))
}

// words splits text after spaces and commas, and keeps them.
func words(text string) (out []string) {
	start := 0
	for i := 1; i < len(text); i++ {
		afterSeparator := text[i-1] == ' ' || text[i-1] == ','
		if afterSeparator && text[i] != ' ' {
			out = append(out, text[start:i])
			start = i
		}
	}
	return append(out, text[start:])
}

func length(text string) int { return utf8.RuneCountInString(text) }

func pad(text string, width int) string {
	return text + strings.Repeat(" ", max(width-length(text), 0))
}
