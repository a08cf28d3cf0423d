package command

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func formats() []string { return []string{"table", "wide", "json", "yaml", "name"} }

// HumanOutput reports whether the output format is table or wide.
func HumanOutput(c *cli.Context) bool {
	f := c.String("output")
	return f == "table" || f == "wide"
}

func checkFormat(c *cli.Context) error {
	valid := formats()
	if c.Args().First() == "usage" { // it writes CSV itself
		valid = append(valid, "csv")
	}
	if f := c.String("output"); !slices.Contains(valid, f) {
		return Usagef(c, "invalid output format %q; use one of: %s", f, strings.Join(valid, ", "))
	}
	return nil
}

// Show prints a value to stdout in the format that the user chose.
func (e *Env) Show(c *cli.Context, value any, v view.View) error {
	switch format := c.String("output"); format {
	case "json", "yaml":
		text, err := encode(format, value)
		if err != nil {
			return err
		}
		if format == "yaml" {
			return e.PrintVerbatim(text)
		}
		_, err = io.WriteString(e.Stdout, text)
		return err
	case "name":
		for _, n := range v.Names {
			if _, err := fmt.Fprintln(e.Stdout, api.Printable(e.shortName(n))); err != nil {
				return err
			}
		}
		return nil
	}
	if v.Text != "" && v.Verbatim {
		return e.PrintVerbatim(v.Text)
	}
	_, err := io.WriteString(e.Stdout, v.Render(e.layout(c, e.Stdout)))
	return err
}

// Preview prints a view to standard error, usually before a question.
func (e *Env) Preview(c *cli.Context, v view.View) {
	fmt.Fprint(e.Stderr, v.Render(e.layout(c, e.Stderr)))
}

// layout fits views to a terminal, except with -o wide. Other streams get every value in full, for scripts.
func (e *Env) layout(c *cli.Context, stream io.Writer) view.Layout {
	const usualWidth = 80
	l := view.Layout{Wide: c.String("output") == "wide"}
	if l.Wide || !e.IsTerminal(stream) {
		return l
	}
	if e.Columns != nil {
		l.Width = e.Columns(stream)
	}
	l.Width = cmp.Or(l.Width, usualWidth)
	return l
}

// PrintVerbatim prints text that a program may read back. It escapes control characters only on a terminal.
func (e *Env) PrintVerbatim(text string) error {
	if e.IsTerminal(e.Stdout) {
		text = api.PrintableLines(text)
	}
	_, err := io.WriteString(e.Stdout, text)
	return err
}

// ShowContainer prints a container and the notes that the agent returned with it.
func (e *Env) ShowContainer(c *cli.Context, ct api.Container) error {
	e.PrintNotes(ct)
	return e.Show(c, ct, view.Containers([]api.Container{ct}))
}

// PrintNotes prints the notes that the agent returned with each container.
func (e *Env) PrintNotes(cs ...api.Container) {
	for _, ct := range cs {
		for _, note := range ct.Notes {
			e.Progressf("%s: %s", ct.Name, note)
		}
	}
}

// encode returns value as JSON or YAML. Both use the API's field names and order.
func encode(format string, value any) (string, error) {
	if rv := reflect.ValueOf(value); rv.Kind() == reflect.Slice && rv.IsNil() {
		value = []struct{}{} // an empty list, not null
	}
	b, err := json.MarshalIndent(value, "", "  ")
	if err == nil && format == "yaml" {
		b, err = yaml.JSONToYAML(b)
	}
	if err != nil {
		return "", fmt.Errorf("failed to encode the output as %s: %w", format, err)
	}
	return strings.TrimRight(string(b), "\n") + "\n", nil
}
