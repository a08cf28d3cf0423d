// Package view formats API objects as tables and text for humans. It does no input or output.
//
// The one rule for callers: scripts rely on -o json, not on these views, so put no data here that the JSON lacks.
package view

import (
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// View is the human-readable form of a value: a table or a text.
type View struct {
	Header      []string
	WideColumns int // number of trailing columns that only -o wide shows
	Rows        [][]string
	Names       []string // for -o name
	Text        string   // instead of the table
	Verbatim    bool     // Text is the content of a file, so its control characters are escaped only on a terminal
	MaxLast     int      // truncates the last column, except with -o wide; 0 means no limit
}

// MaxText is the usual value of View.MaxLast.
const MaxText = 100

// Truncated returns v with truncation of the last column kept or disabled.
func (v View) Truncated(on bool) View {
	if !on {
		v.MaxLast = 0
	}
	return v
}

// WithProjects adds a PROJECT column after the column NAME, if one of v.Names is qualified with a project.
func (v View) WithProjects() View {
	if !slices.ContainsFunc(v.Names, func(name string) bool { return strings.Contains(name, "/") }) {
		return v
	}
	at := slices.Index(v.Header, "NAME") + 1
	v.Header = slices.Insert(v.Header, at, "PROJECT")
	for i, name := range v.Names {
		project, _ := cluster.SplitName(name, "")
		v.Rows[i] = slices.Insert(v.Rows[i], at, cluster.ProjectName(project))
	}
	return v
}

// Table lays the columns out with two spaces between them. It escapes control characters.
func (v View) Table() string {
	columns := len(v.Header) - v.WideColumns
	widths := make([]int, columns)
	lines := append([][]string{v.Header}, v.Rows...)
	for i, l := range lines {
		l = Strings(l, api.Printable)
		lines[i] = l
		if text := []rune(l[columns-1]); v.MaxLast > 0 && len(text) > v.MaxLast {
			lines[i] = append(l[:columns-1], string(text[:v.MaxLast-1])+"…")
		}
	}
	for _, l := range lines {
		for i := range columns {
			widths[i] = max(widths[i], utf8.RuneCountInString(l[i]))
		}
	}
	var b strings.Builder
	for _, l := range lines {
		var line strings.Builder
		for i := range columns {
			line.WriteString(l[i])
			line.WriteString(strings.Repeat(" ", widths[i]-utf8.RuneCountInString(l[i])+2))
		}
		b.WriteString(strings.TrimRight(line.String(), " "))
		b.WriteByte('\n')
	}
	return b.String()
}

// Record lays out one object, a name and a value on each line; empty values are left out.
func Record(pairs ...string) string {
	v := View{Header: []string{"", ""}}
	for i := 0; i+1 < len(pairs); i += 2 {
		for j, line := range strings.Split(pairs[i+1], "\n") {
			name := pairs[i]
			if j > 0 {
				name = ""
			}
			if line != "" {
				v.Rows = append(v.Rows, []string{name, line})
			}
		}
	}
	return strings.TrimPrefix(v.Table(), "\n")
}

// wrap breaks a sentence into lines of at most so many characters, between words.
func wrap(text string, most int) []string {
	var lines []string
	line := ""
	for _, word := range strings.Fields(text) {
		if line != "" && utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > most {
			lines, line = append(lines, line), ""
		}
		line = strings.TrimSpace(line + " " + word)
	}
	return append(lines, line)
}
