package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/internal/settingdiff"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/storage"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// parse reads the value of a key like that of its flag.
var parse settingdiff.Parser = flags.Parse

// change is one step that brings a container in line with the manifest.
type change struct {
	Container string `json:"container"`
	What      string `json:"what"`
	run       func(ctx context.Context, cl *client.Client) (api.Container, error)
}

const applyHelp = `The file is YAML, with one container per document:

  name: web
  template: debian-12
  state: running        # or stopped
  ram: 1G
  labels: {tier: front}
  publish: [8080:80]

The keys are the flags of 'create' and 'set' and take the same values. The key for --label
is 'labels', and the key for --nic-add is 'nic'. A repeatable flag takes a list, which
replaces the container's current list. Omitted keys and containers that the file does not
name are left unchanged. Without state, a new container is started and an
existing one keeps its state. If a project, template, host, network or volume is missing,
nothing is changed. The key 'user-data' takes the text itself, or the name of a file
relative to the YAML file.

Example:
  vzcluster `

func applyCommand() *cli.Command {
	return &cli.Command{
		Name: "apply", Usage: "create and update containers from a YAML file",
		Flags: []cli.Flag{
			fileFlag(), &cli.BoolFlag{Name: "dry-run", Usage: "show the changes without making them"}, flags.Timeout(),
		},
		Description: applyHelp + "apply -f web.yaml",
		Action:      command.WithClient(0, 0, apply),
	}
}

func diffCommand() *cli.Command {
	return &cli.Command{
		Name: "diff", Usage: "show what apply would change (exit code 1 if there are changes)",
		Flags:       []cli.Flag{fileFlag(), flags.Timeout()},
		Description: applyHelp + "diff -f web.yaml",
		Action: command.WithClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				cs, err := planChanges(ctx, e, c, cl)
				if err != nil {
					return err
				}
				if err := e.Show(c, cs, changeView(cs)); err != nil || len(cs) == 0 {
					return err
				}
				return command.ExitCode(1)
			}),
	}
}

func fileFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "file", Aliases: []string{"f"}, Required: true, Usage: "read `FILE` (- for standard input)",
	}
}

func changeView(cs []change) view.View {
	v := view.View{Header: []string{"CONTAINER", "CHANGE"}}
	for _, c := range cs {
		v.Names = append(v.Names, c.Container)
		v.Rows = append(v.Rows, []string{c.Container, c.What})
	}
	return v
}

// apply runs the changes in order and stops at the first failure.
func apply(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	cs, err := planChanges(ctx, e, c, cl)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		e.Progressf("dry run: nothing was changed")
		return e.Show(c, cs, changeView(cs))
	}
	for _, ch := range cs {
		ct, err := ch.run(ctx, cl)
		if err != nil {
			return err
		}
		e.Progressf("%s: %s", ch.Container, ch.What)
		e.PrintNotes(ct)
	}
	return e.Show(c, cs, changeView(cs))
}

// planChanges compares the manifest with the cluster.
func planChanges(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) ([]change, error) {
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return nil, err
	}
	documents, err := readDocuments(e, c)
	if err != nil {
		return nil, err
	}
	now, err := cl.Containers(ctx)
	if err != nil {
		return nil, err
	}
	var out []change
	var needed []reference
	for _, d := range documents {
		var old *api.Container
		for i := range now {
			if slices.Contains(cl.Refs(now[i].ID, now[i].Project, now[i].Name)[1:], d.name) {
				old = &now[i]
			}
		}
		some, err := d.changes(e, old, api.ActionRequest{Wait: api.Duration(wait)})
		if err != nil {
			return nil, command.Usagef(c, "%s: %v", d.name, err)
		}
		out = append(out, some...)
		needed = append(needed, d.newReferences(old)...)
	}
	return out, checkReferences(ctx, cl, needed)
}

// changes returns the changes for one container in execution order. old is nil for a new container.
func (d document) changes(e *command.Env, old *api.Container, r api.ActionRequest) (out []change, err error) {
	add := func(what string, do func(ctx context.Context, cl *client.Client) (api.Container, error)) {
		out = append(out, change{d.name, what, do})
	}
	digestKnown := old != nil && old.UserDataDigest != api.HiddenDigest
	if digestKnown && d.userData != "" && old.UserDataDigest != cluster.UserDataDigest(d.userData) {
		return nil, errors.New("user-data: " +
			"it differs from what the container was created with, and cloud-init runs it only once; " +
			"destroy the container first, or remove the key")
	}
	left := maps.Clone(d.settings)
	if old == nil {
		made, err := d.create(left)
		if err != nil {
			return nil, err
		}
		made.UserData = d.userData
		add("create from "+made.Template, func(ctx context.Context, cl *client.Client) (ct api.Container, err error) {
			err = storage.WithTemplate(ctx, e, cl, made, func() (err error) {
				ct, err = cl.Create(ctx, made)
				return err
			})
			return ct, err
		})
		old = &api.Container{Spec: cluster.Spec{Name: d.name}, Status: cluster.Status{Desired: cluster.WantStopped}}
		if disabled, _ := strconv.ParseBool(strings.Join(left["disabled"], "")); d.state == "" && !disabled {
			d.state = "running"
		}
	}
	patch, said, err := diffSettings(view.Settings(old.Spec), left)
	if err != nil {
		return nil, err
	}
	verb := d.stateAction(old)
	r.Keep = old.Remove
	act := func() {
		add(verb, func(ctx context.Context, cl *client.Client) (api.Container, error) {
			return cl.Action(ctx, d.name, verb, r)
		})
	}
	if verb == "stop" { // first, because volumes can only be removed from a stopped container
		act()
	}
	if len(said) > 0 {
		add(strings.Join(said, "; "), func(ctx context.Context, cl *client.Client) (api.Container, error) {
			return cl.Set(ctx, d.name, api.SetRequest(patch))
		})
	}
	if verb == "start" {
		act()
	}
	return out, nil
}

// create returns the request for a new container, and deletes the keys that it uses from left.
func (d document) create(left map[string][]string) (api.CreateRequest, error) {
	if strings.Join(d.settings["template"], "") == "" {
		return api.CreateRequest{}, errors.New("template is required to create a container")
	}
	taken := map[string][]string{"name": {d.name}}
	for _, s := range flags.CreateSettings() {
		if words, ok := left[s.Name()]; ok {
			taken[s.Key] = words
			delete(left, s.Name())
		}
	}
	patch, err := parse.All(taken)
	if err != nil {
		return api.CreateRequest{}, err
	}
	spec, err := patch.Apply(setting.Defaults())
	return api.CreateRequest{Spec: spec, Chosen: patch.UsualLimits(), Host: d.host}, err
}

// diffSettings returns the patch that turns the current settings into the requested ones, and describes it.
func diffSettings(has, wanted map[string][]string) (patch setting.Patch, said []string, err error) {
	changes := map[string][]string{}
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		if slices.Equal(has[key], wanted[key]) {
			continue
		}
		was := strings.Join(has[key], ", ")
		want := strings.Join(wanted[key], ", ")
		switch key {
		case "template":
			return nil, nil, fmt.Errorf("template: cannot change the template %s with apply; use 'vzcluster reinstall'",
				was)
		case "storage":
			if want == "" || want == cluster.StorageName(was) {
				continue
			}
			return nil, nil, fmt.Errorf("storage: cannot move the disk out of storage pool %s with apply; "+
				"use 'vzcluster migrate CT --storage %s'", cluster.StorageName(was), want)
		case "network":
			return nil, nil, fmt.Errorf("network: cannot move eth0 out of network %s; "+
				"use the key nic to add an interface in another network", was)
		}
		differs, err := parse.Diff(setting.Find(key), has[key], wanted[key], changes)
		if err != nil {
			return nil, nil, err
		}
		if differs {
			if was != "" {
				want = was + " to " + cmp.Or(want, "none")
			}
			if key == "env" { // the values may be secrets
				want = "changed"
			}
			said = append(said, key+": "+want)
		}
	}
	if patch, err = parse.All(changes); err != nil {
		return nil, nil, err
	}
	return patch, said, flags.CheckNames(patch)
}

// stateAction returns the action that reaches the requested state, or "" if none is needed.
func (d document) stateAction(old *api.Container) string {
	switch {
	case d.state == "running" && old.Desired != cluster.WantRunning,
		d.state == "running" && old.State == cluster.Failed:
		return "start"
	case d.state == "stopped" && old.Desired != cluster.WantStopped:
		return "stop"
	}
	return ""
}
