package flags

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// CreateSettings returns the settings that have a flag of create. A new container is disabled by a later change.
func CreateSettings() []*setting.Setting {
	return setting.Where(func(s *setting.Setting) bool { return s.ForCreate() && s.Key != "disabled" })
}

// Create returns the flags that describe a new container.
func Create() []cli.Flag {
	return append(For(true, CreateSettings()...), envFileFlag(), userDataFlag(),
		&cli.StringFlag{
			Name:  "host",
			Usage: "create the container on `HOST` (default: chosen automatically); use -H to select the agent",
		},
		&cli.IntFlag{
			Name: "count", Value: 1,
			Usage: "create `N` containers named NAME-1 to NAME-N; either all or none are created",
		},
		&cli.BoolFlag{
			Name: "wait-for-capacity", Usage: "if no host has enough capacity, queue the container instead of failing",
		},
	)
}

// IDOrName parses word as a CTID or a name and combines it with --name.
func IDOrName(c *cli.Context, word string) (id int, name string, err error) {
	name = c.String("name")
	if word == "" {
		return 0, name, nil
	}
	if id, err = strconv.Atoi(word); err == nil {
		if id <= 0 {
			return 0, "", command.Usagef(c, "invalid CTID %s; CTIDs start at 101", word)
		}
		return id, name, nil
	}
	if name != "" && name != word {
		return 0, "", command.Usagef(c, "conflicting names %q and %q", word, name)
	}
	return 0, word, nil
}

// CreateRequest reads the flags and the argument, a CTID or a name.
func CreateRequest(ctx context.Context, c *cli.Context, cl *client.Client) (api.CreateRequest, error) {
	spec, err := Spec(c, setting.Defaults(), CreateSettings()...)
	r := api.CreateRequest{Spec: spec, Host: c.String("host"), WaitForCapacity: c.Bool("wait-for-capacity")}
	if err != nil {
		return r, err
	}
	r.Chosen = Chosen(c)
	word := c.Args().First()
	namedByFlag := r.Name != "" && word != r.Name
	mayBeTemplate := isImage(word) || namedByFlag
	if _, err := strconv.Atoi(word); err != nil && r.Template == "" && mayBeTemplate {
		r.Template = word // as in 'docker run --name NAME IMAGE'
		word = ""
	}
	r.Template = TemplateName(r.Template)
	if r.ID, r.Name, err = IDOrName(c, word); err != nil {
		return r, err
	}
	if r.Count = c.Int("count"); r.Count < 1 || r.Count > api.MaxCreate {
		return r, command.Usagef(c, "--count must be between 1 and %d", api.MaxCreate)
	} else if r.Count == 1 {
		r.Count = 0
	}
	if r.UserData, err = readUserDataFlag(c); err != nil {
		return r, err
	}
	if r.Template == "" {
		r.Template, err = chooseTemplate(ctx, c, cl, r.Name)
	}
	return r, err
}

// Chosen returns api.CreateRequest.Chosen for flags that Spec has accepted.
func Chosen(c *cli.Context) []string {
	p, _ := Patch(c, setting.In(cluster.Limits{})...)
	return p.UsualLimits()
}

// chooseTemplate returns the template that has the container's name, the cluster's only template, or a default one if
// the cluster has it or has none. With --user-data, only templates with cloud-init count.
func chooseTemplate(ctx context.Context, c *cli.Context, cl *client.Client, name string) (string, error) {
	ts, err := cl.TemplatesFor(ctx, name)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(ts, func(t api.Template) bool { return t.Name == name }) { // as in 'incus launch IMAGE'
		return name, nil
	}
	ts = slices.DeleteFunc(ts, api.Template.IsProbe)
	suffix := ""
	if c.IsSet("user-data") {
		suffix = cloudSuffix
		ts = slices.DeleteFunc(ts, func(t api.Template) bool { return !t.CloudInit })
	}
	if len(ts) == 1 {
		return ts[0].Name, nil
	}
	for _, usual := range defaultTemplates(ctx, cl) {
		exists := slices.ContainsFunc(ts, func(t api.Template) bool { return t.Name == usual+suffix })
		if exists || len(ts) == 0 {
			return usual + suffix, nil
		}
	}
	return "", command.Usagef(c, "missing flag --template; choose one of: %s",
		strings.Join(view.Templates(ts).Names, ", "))
}

// portableTemplate uses no feature that a supported kernel lacks.
const portableTemplate = "debian-12"

// defaultTemplates returns the default templates, the better one first. Debian 13 uses features of newer kernels where
// it finds them, and then cannot migrate live to a host that lacks them.
func defaultTemplates(ctx context.Context, cl *client.Client) []string {
	if status, err := cl.Status(ctx); err == nil && status.MixedKernels {
		return []string{portableTemplate, setting.DefaultTemplate}
	}
	return []string{setting.DefaultTemplate, portableTemplate}
}
