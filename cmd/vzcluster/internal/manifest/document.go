package manifest

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/ast"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/userdata"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// document describes one container. Omitted settings are left unchanged.
type document struct {
	name, state, host string
	userData          string              // the text; while the file is read, possibly the name of a file
	settings          map[string][]string // by key
}

func readDocuments(e *command.Env, c *cli.Context) ([]document, error) {
	file := c.String("file")
	in := e.Stdin
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, command.Usagef(c, "cannot read the file: %v", err)
		}
		defer f.Close()
		in = f
	}
	var out []document
	d := yaml.NewDecoder(in)
	for {
		var all yamlDocument
		err := d.Decode(&all)
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			said, _, _ := strings.Cut(err.Error(), "\n")
			return nil, command.Usagef(c, "%s: %s", file, said)
		}
		for _, says := range all {
			next, err := newDocument(says)
			if err == nil {
				next.userData, err = readUserData(next.userData, filepath.Dir(file))
			}
			if err != nil {
				return nil, command.Usagef(c, "%s: document %d: %v", file, len(out)+1, err)
			}
			if slices.ContainsFunc(out, func(o document) bool { return o.name == next.name }) {
				return nil, command.Usagef(c, "%s: document %d: duplicate name %q", file, len(out)+1, next.name)
			}
			out = append(out, next)
		}
	}
}

// readUserData returns the user data for the value of its key: the text itself, or the name of a file relative to dir.
func readUserData(value, dir string) (data string, err error) {
	switch {
	case value == "":
	case strings.Contains(value, "\n") || strings.HasPrefix(value, "#"):
		data, err = userdata.Read(strings.NewReader(value))
	case filepath.IsAbs(value):
		data, err = flags.ReadUserDataFile(value)
	default:
		data, err = flags.ReadUserDataFile(filepath.Join(dir, value))
	}
	if errors.Is(err, os.ErrNotExist) {
		return "", fmt.Errorf("user-data: %w; give a file name, or the text as a block after |", err)
	} else if err != nil {
		return "", fmt.Errorf("user-data: %w", err)
	}
	return data, nil
}

// yamlDocument holds one container, or a list of them as in the JSON output of export.
type yamlDocument []map[string]yamlValues

// UnmarshalYAML accepts a mapping or a sequence of mappings.
func (d *yamlDocument) UnmarshalYAML(n ast.Node) error {
	all := []ast.Node{n}
	if list, ok := n.(*ast.SequenceNode); ok {
		all = list.Values
	}
	for _, one := range all {
		var says map[string]yamlValues
		if err := yaml.NodeToValue(one, &says); err != nil {
			return err
		}
		*d = append(*d, says)
	}
	return nil
}

// yamlValues is the value of a key: a scalar, a list, or a map flattened to KEY=VALUE.
type yamlValues []string

// UnmarshalYAML keeps the source text, so that 1.10 and 8080:80 are not parsed as numbers.
func (w *yamlValues) UnmarshalYAML(n ast.Node) error {
	*w = yamlValues{}
	switch n := n.(type) {
	case *ast.SequenceNode:
		for _, v := range n.Values {
			one, err := scalarText(v)
			if err != nil {
				return err
			}
			*w = append(*w, one)
		}
	case *ast.MappingNode:
		for _, v := range n.Values {
			one, err := scalarText(v.Value)
			if err != nil {
				return err
			}
			*w = append(*w, v.Key.GetToken().Value+"="+one)
		}
		slices.Sort(*w)
	default:
		one, err := scalarText(n)
		if err != nil {
			return err
		}
		*w = yamlValues{one}
	}
	return nil
}

// scalarText returns the source text of a scalar.
func scalarText(n ast.Node) (string, error) {
	switch n := n.(type) {
	case *ast.StringNode:
		return n.Value, nil
	case *ast.LiteralNode:
		return n.Value.Value, nil
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode:
		return n.GetToken().Value, nil
	}
	return "", errors.New("expected a scalar, a list of scalars or a map of scalars")
}

// checkFormat checks the optional format version of a document.
func checkFormat(value yamlValues) error {
	if value == nil {
		return nil
	}
	version, err := strconv.Atoi(strings.Join(value, ","))
	if err != nil || version < formatversion.First {
		return fmt.Errorf("invalid format %q; use %d, or omit the key", strings.Join(value, ","), formatversion.First)
	}
	return formatversion.Manifest.Check("it", version)
}

func newDocument(says map[string]yamlValues) (document, error) {
	d := document{settings: map[string][]string{}}
	if err := checkFormat(says["format"]); err != nil {
		return d, err
	}
	project := ""
	own := map[string]*string{
		"name": &d.name, "project": &project, "state": &d.state, "host": &d.host, "user-data": &d.userData,
		"format": new(string),
	}
	known := slices.Sorted(maps.Keys(view.Settings(cluster.Spec{})))
	for _, spelled := range slices.Sorted(maps.Keys(says)) {
		key := strings.ReplaceAll(spelled, "_", "-") // the API's spelling
		if _, twice := says[key]; twice && key != spelled {
			return d, fmt.Errorf("%s and %s are the same key; use one of them", key, spelled)
		}
		if to := own[key]; to != nil {
			*to = strings.Join(says[spelled], ",")
			continue
		}
		if !slices.Contains(known, key) {
			if near := command.Suggest(key, slices.Concat(known, slices.Sorted(maps.Keys(own)))); near != "" {
				return d, fmt.Errorf("unknown key %q (did you mean %q?)", key, near)
			}
			return d, fmt.Errorf("unknown key %q", key)
		}
		if says[spelled] == nil && setting.Find(key).Kind.List {
			return d, fmt.Errorf("%s: missing value; use [] for an empty list", key)
		}
		d.settings[key] = says[spelled]
		if key == "template" {
			d.settings[key] = view.Strings(says[spelled], flags.TemplateName)
		}
	}
	switch {
	case d.name == "":
		return d, errors.New("name is required")
	case d.state != "" && d.state != "running" && d.state != "stopped":
		return d, fmt.Errorf("invalid state %q; use running or stopped", d.state)
	case project != "":
		d.name = project + "/" + d.name
	}
	return d, nil
}
