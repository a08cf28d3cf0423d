// Package view formats API objects as tables and text for humans. It does no input or output.
//
// The one rule for callers: scripts rely on -o json, not on these views, so put no data here that the JSON lacks.
package view

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// View is the human-readable form of a value. The first of Text, Prose, Fields, Parts and the table that is set is
// shown.
type View struct {
	Text     string   // is never wrapped, so it suits tokens and commands that the user copies
	Verbatim bool     // Text is the content of a file, so its control characters are escaped only on a terminal
	Prose    string   // lines that are wrapped on a terminal
	Fields   []string // names and values in turn; empty values are left out
	Parts    []View   // shown with an empty line between them

	Header      []string
	Rows        [][]string
	WideColumns int      // number of trailing columns that only -o wide shows
	Optional    []string // columns that a narrow terminal omits, in that order
	CutLast     bool     // a narrow terminal cuts the last column instead of wrapping it

	Names []string // for -o name
}

// Layout says how to show a view.
type Layout struct {
	Width int  // columns of the terminal; with 0, nothing is wrapped, cut or omitted
	Wide  bool // show the wide columns too
}

// Render returns the view as text, with control characters escaped.
func (v View) Render(l Layout) string {
	switch {
	case v.Text != "":
		return api.PrintableLines(v.Text)
	case v.Prose != "":
		return prose(api.PrintableLines(v.Prose), l.Width)
	case v.Fields != nil:
		return record(v.Fields, l.Width)
	case v.Parts != nil:
		parts := Strings(v.Parts, func(part View) string { return part.Render(l) })
		return strings.Join(slices.DeleteFunc(parts, func(text string) bool { return text == "" }), "\n")
	case len(v.Header) == 0:
		return ""
	}
	return v.table(l)
}

// Table returns the view as it is shown without a terminal.
func (v View) Table() string { return v.Render(Layout{}) }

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

// WithStorage appends a STORAGE column, unless all disks are in the storage pool local. Each row has the stored form of
// its storage pool, or a dash if it has none.
func (v View) WithStorage(stored []string) View {
	if !slices.ContainsFunc(stored, func(name string) bool { return name != "" && name != "-" }) {
		return v
	}
	v.Header = append(v.Header, "STORAGE")
	for i, name := range stored {
		v.Rows[i] = append(v.Rows[i], cluster.StorageName(name))
	}
	return v
}

// AsFields returns the first row of a table as fields, including its wide columns.
func (v View) AsFields() View {
	out := View{Names: v.Names}
	for i, name := range v.Header {
		out.Fields = append(out.Fields, strings.ToLower(name), v.Rows[0][i])
	}
	return out
}
