package command

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/client"
)

// selectProject applies the global flag --project to a client.
func selectProject(e *Env, c *cli.Context, cl *client.Client) {
	if name := c.String("project"); name != "" {
		cl.SelectProject(name)
	}
	e.project = cl.SelectedProject
}

// shortName removes the selected project from a qualified name.
func (e *Env) shortName(name string) string {
	if e.project == nil {
		return name
	}
	return strings.TrimPrefix(name, e.project()+"/")
}
