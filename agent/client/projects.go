package client

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// SelectProject restricts all later requests to a project. With the empty name, names without a project belong to the
// default project, and lists cover all projects. The requests of a project's user are always restricted.
func (c *Client) SelectProject(name string) { c.project.Store(&name) }

// SelectedProject returns the name of the project that requests are restricted to, or "". For a project's user, it is
// known after the first response.
func (c *Client) SelectedProject() string {
	for _, name := range []*string{c.project.Load(), c.confined.Load()} {
		if name != nil && *name != "" {
			return *name
		}
	}
	return ""
}

// NameOf returns the shortest name by which this client finds a listed object: "web", or "acme/web".
func (c *Client) NameOf(project, name string) string {
	if project == c.SelectedProject() {
		return name
	}
	return cluster.Qualify(project, name)
}

// Refs returns every way in which this client can name a listed container, the CTID first.
func (c *Client) Refs(id int, project, name string) []string {
	return []string{strconv.Itoa(id), c.NameOf(project, name), cluster.ProjectName(project) + "/" + name}
}

// url returns the URL of a route in the selected project.
func (c *Client) url(route api.Route) string {
	name := c.project.Load()
	separator := "?"
	if name == nil || *name == "" {
		return c.base + route.Path()
	}
	if strings.Contains(route.Path(), "?") {
		separator = "&"
	}
	return c.base + route.Path() + separator + "project=" + url.QueryEscape(*name)
}

// TemplatesFor lists the templates that a new container can use by their names: those of its project, and those of the
// default project that have other names. name is that of the container, and may be qualified or empty.
func (c *Client) TemplatesFor(ctx context.Context, name string) ([]api.Template, error) {
	all, err := c.Templates(ctx)
	project, _ := cluster.SplitName(name, c.SelectedProject())
	var usable []api.Template
	for _, t := range all {
		own := func(o api.Template) bool { return o.Name == t.Name && cluster.StoredProject(o.Project) == project }
		inherited := cluster.StoredProject(t.Project) == "" && !slices.ContainsFunc(all, own)
		if own(t) || inherited {
			usable = append(usable, t)
		}
	}
	return usable, err
}

// SuspendProject locks the users of a project out, and waits until its containers have stopped. The project is also
// suspended after an error with api.CodeTimeout.
func (c *Client) SuspendProject(ctx context.Context, name, reason string) (api.Project, error) {
	return call[api.Project](ctx, c, api.RouteProjectSuspend.With(name), api.SuspendRequest{Reason: reason})
}
