package manifest

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func exportCommand() *cli.Command {
	return &cli.Command{
		Name: "export", Usage: "print container settings as YAML for apply", ArgsUsage: "CT...",
		Flags: command.SelectorFlags(),
		Description: `Settings that have their default value are omitted. Files, user data, action scripts and
snapshots are not exported. 'vzcluster backup export' includes the files.

Example:
  vzcluster export --all > site.yaml`,
		Action: command.WithClient(0,
			-1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				names, err := command.SelectArgs(ctx, c, cl)
				if err != nil {
					return err
				}
				v := view.View{}
				all := []json.RawMessage{}
				var documents []string
				projects := map[string]api.Project{}
				for _, name := range names {
					ct, err := cl.Container(ctx, name)
					if err != nil {
						return err
					}
					project := cluster.ProjectName(ct.Project)
					if _, known := projects[project]; !known {
						if projects[project], err = cl.Project(ctx, project); err != nil {
							return err
						}
					}
					if name = cl.NameOf(ct.Project, ct.Name); name == ct.Name {
						ct.Project = "" // the file can then be applied to any project
					}
					text, err := yaml.Marshal(exportDocument(ct, projects[project]))
					var same []byte
					if err == nil {
						same, err = yaml.YAMLToJSON(text)
					}
					if err != nil {
						return fmt.Errorf("failed to encode %s as YAML: %w", ct.Name, err)
					}
					documents = append(documents, string(text))
					all = append(all, same)
					v.Names = append(v.Names, name)
				}
				v.Text = strings.Join(documents, "---\n")
				if c.String("output") == "yaml" {
					return e.PrintVerbatim(v.Text)
				}
				v.Verbatim = true
				return e.Show(c, all, v)
			}),
	}
}

// exportDocument returns the settings of a container that differ from the defaults, and the limits for which its
// project may have another default.
func exportDocument(ct api.Container, p api.Project) yaml.MapSlice {
	d := yaml.MapSlice{{Key: "name", Value: ct.Name}}
	if ct.Project != "" {
		d = append(d, yaml.MapItem{Key: "project", Value: ct.Project})
	}
	switch ct.Desired {
	case cluster.WantRunning, cluster.WantStopped:
		d = append(d, yaml.MapItem{Key: "state", Value: string(ct.Desired)})
	}
	fresh := view.Settings(setting.Defaults())
	has := view.Settings(ct.Spec)
	fresh["hostname"] = []string{ct.Name}
	fresh["ip"] = []string{"auto"}
	rules := cluster.ProjectRules{Storage: p.Storage, AllowedStorage: p.AllowedStorage}
	if rules.StorageFor("") != "" { // without the key, apply would choose the project's default
		has["storage"] = []string{cluster.StorageName(ct.Storage)}
	}
	for _, key := range slices.Sorted(maps.Keys(has)) {
		limit := setting.Find(key).Key
		if !slices.Equal(has[key], fresh[key]) || p.Defaults[limit]+p.Maxima[limit] != "" {
			d = append(d, yaml.MapItem{Key: key, Value: yamlValue(key, has[key])})
		}
	}
	return d
}

// yamlValue returns the natural YAML form of a value: unquoted numbers, and labels and variables as maps.
func yamlValue(key string, words []string) any {
	kind := setting.Find(key).Kind
	if kind.Type.Kind() == reflect.Map {
		pairs := map[string]string{}
		for _, w := range words {
			name, value, _ := strings.Cut(w, "=")
			pairs[name] = value
		}
		return pairs
	}
	if kind.List {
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
