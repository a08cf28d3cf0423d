package manifest

import (
	"context"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/storage"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// reference names an object that a container needs.
type reference struct {
	container  string
	kind, name string // kind is the command that manages the object
}

// newReferences returns the objects that the document names and the container does not use yet. old is nil for a new
// container.
func (d document) newReferences(old *api.Container) []reference {
	wanted := references(d.name, d.settings)
	if old != nil {
		has := references(d.name, view.Settings(old.Spec))
		return slices.DeleteFunc(wanted, func(r reference) bool { return slices.Contains(has, r) })
	}
	if project, _, ok := strings.Cut(d.name, "/"); ok && project != cluster.DefaultProject {
		wanted = slices.Insert(wanted, 0, reference{d.name, "project", project})
	}
	if d.host != "" {
		wanted = append(wanted, reference{d.name, "host", d.host})
	}
	return wanted
}

func references(container string, settings map[string][]string) (out []reference) {
	add := func(kind, name, none string) {
		if name != "" && name != none {
			out = append(out, reference{container, kind, name})
		}
	}
	add("template", strings.Join(settings["template"], ","), "")
	add("host", strings.Join(settings["pin"], ","), "none")
	add("network", strings.Join(settings["network"], ","), cluster.DefaultNetwork)
	add("storage", strings.Join(settings["storage"], ","), cluster.LocalStorage)
	for _, word := range settings["nic"] {
		nic, _ := setting.ParseNIC(word) // document.changes reports a syntax error
		add("network", nic.Network, cluster.DefaultNetwork)
	}
	for _, word := range settings["volume"] {
		name, _, _ := strings.Cut(word, ":")
		add("volume", name, "")
	}
	return out
}

// checkReferences returns an error for the first object that is missing. It accepts a template that apply can build.
func checkReferences(ctx context.Context, cl *client.Client, all []reference) error {
	known := map[string][]string{}
	for _, r := range all {
		if r.kind == "template" && storage.HasRecipe(r.name) {
			continue
		}
		if _, listed := known[r.kind]; !listed {
			names, err := listNames(ctx, cl, r.kind)
			if err != nil {
				return api.Errorf(api.CodeOf(err), "", "%s: cannot check %s %q: %v", r.container, r.kind, r.name, err)
			}
			known[r.kind] = names
		}
		if !slices.ContainsFunc(r.candidates(cl.SelectedProject()),
			func(name string) bool { return slices.Contains(known[r.kind], name) }) {
			hint := "nothing was changed; see 'vzcluster " + r.kind + " ls'"
			switch r.kind {
			case "host":
			case "template":
				hint = "nothing was changed; " + cluster.TemplateAdvice
			default:
				hint += ", or create it with 'vzcluster " + r.kind + " create'"
			}
			return api.Errorf(api.CodeNotFound, hint, "%s: %s %q not found", r.container, r.kind, r.name)
		}
	}
	return nil
}

// candidates returns the qualified names that r can mean. Templates and networks of the default project serve every
// project.
func (r reference) candidates(selected string) []string {
	if r.kind == "host" || r.kind == "project" || r.kind == "storage" {
		return []string{r.name}
	}
	project, _ := cluster.SplitName(r.container, selected)
	own := cluster.Qualify(cluster.SplitName(r.name, project))
	if r.kind == "volume" {
		return []string{own}
	}
	return []string{own, r.name}
}

// listNames returns the qualified names of all objects of a kind.
func listNames(ctx context.Context, cl *client.Client, kind string) ([]string, error) {
	switch kind {
	case "project":
		all, err := cl.Projects(ctx)
		return view.Strings(all, func(p api.Project) string { return p.Name }), err
	case "host":
		all, err := cl.Hosts(ctx)
		return view.Strings(all, func(h api.Host) string { return h.Name }), err
	case "storage":
		all, err := cl.StoragePools(ctx)
		return view.Strings(all, func(p api.StoragePool) string { return p.Name }), err
	case "template":
		all, err := cl.Templates(ctx)
		return view.Strings(all, func(t api.Template) string { return cluster.Qualify(t.Project, t.Name) }), err
	case "network":
		all, err := cl.Networks(ctx)
		return view.Strings(all, func(n api.Network) string { return cluster.Qualify(n.Project, n.Name) }), err
	}
	all, err := cl.Volumes(ctx)
	return view.Strings(all, func(v api.Volume) string { return cluster.Qualify(v.Project, v.Name) }), err
}
