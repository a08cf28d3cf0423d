package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func exportCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "print container settings as YAML for apply", ArgsUsage: "CT...", Flags: manyFlags(),
		Description: `Settings that have their default value are omitted. Files, action scripts and snapshots are
not exported.

Example:
  vzcluster export --all > site.yaml`,
		Action: e.with(0, -1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			names, err := chosen(ctx, c, cl)
			if err != nil {
				return err
			}
			usual, err := readOptions(createFlags(), nil, limits)
			if err != nil {
				return err
			}
			v, all := view{}, []json.RawMessage{}
			var documents []string
			for _, name := range names {
				ct, err := cl.Container(ctx, name)
				if err != nil {
					return err
				}
				text, err := yaml.Marshal(exported(ct, usual))
				var same []byte
				if err == nil {
					same, err = yaml.YAMLToJSON(text)
				}
				if err != nil {
					return fmt.Errorf("failed to encode %s as YAML: %w", ct.Name, err)
				}
				documents, all, v.names = append(documents, string(text)), append(all, same), append(v.names, ct.Name)
			}
			if v.text = strings.Join(documents, "---\n"); c.String("output") == "yaml" {
				_, err = io.WriteString(e.stdout, v.text)
				return err
			}
			return e.show(c, all, v)
		}),
	}
}

// exported is a container as a document, without what it has like every new one.
func exported(ct api.Container, usual cluster.Limits) yaml.MapSlice {
	d := yaml.MapSlice{{Key: "name", Value: ct.Name}}
	switch ct.Desired {
	case cluster.WantRunning, cluster.WantStopped:
		d = append(d, yaml.MapItem{Key: "state", Value: string(ct.Desired)})
	}
	fresh := settingsOf(api.Container{Hostname: ct.Name, Limits: usual})
	fresh["ip"] = []string{"auto"}
	has := settingsOf(ct)
	for _, key := range slices.Sorted(maps.Keys(has)) {
		if !slices.Equal(has[key], fresh[key]) {
			d = append(d, yaml.MapItem{Key: key, Value: asYAML(key, has[key])})
		}
	}
	return d
}

// asYAML is a value as people write it: numbers without quotes, labels as a map.
func asYAML(key string, words []string) any {
	if key == "labels" {
		pairs := map[string]string{}
		for _, w := range words {
			name, value, _ := strings.Cut(w, "=")
			pairs[name] = value
		}
		return pairs
	}
	if repeated(key) {
		return words
	}
	word := strings.Join(words, ",")
	if n, err := strconv.Atoi(word); err == nil && strconv.Itoa(n) == word {
		return n
	}
	if f, err := strconv.ParseFloat(word, 64); err == nil && strconv.FormatFloat(f, 'f', -1, 64) == word {
		return f
	}
	if word == "true" || word == "false" {
		return word == "true"
	}
	return word
}
