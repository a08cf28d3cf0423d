package command

import (
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
)

// Contexts returns the user's stored logins.
func (e *Env) Contexts() contexts.Store { return contexts.Store{Getenv: e.Getenv} }

// Client returns a client of the agent that the user chose.
func (e *Env) Client(c *cli.Context) (*client.Client, error) {
	name := c.String("context")
	endpoint := c.String("H") // not "host", which may be a flag of the command
	switch {
	case name == "" && c.IsSet("context"): // an unset variable in a script must not select another cluster
		return nil, Usagef(c, "--context must not be empty")
	case name != "" && endpoint != os.Getenv("VZCLUSTER_HOST"):
		return nil, Usagef(c, "--context cannot be combined with -H")
	}
	cl, err := e.Contexts().Choose(name, endpoint)
	if err != nil {
		return nil, err
	}
	selectProject(e, c, cl)
	return cl, nil
}

// WithHostClient is like WithClient for commands that act on the host that they run on. They ignore the current
// context, and refuse a remote agent.
func WithHostClient(least, most int, do Action) cli.ActionFunc {
	return func(c *cli.Context) error {
		if err := CheckArgs(c, least, most); err != nil {
			return err
		}
		name := c.String("context")
		endpoint := c.String("H")
		namesCluster := name != "" || strings.HasPrefix(endpoint, "https://")
		remote := namesCluster && name != contexts.Local
		if name == "" && endpoint == "" {
			if _, err := os.Stat(strings.TrimPrefix(contexts.Socket, "unix://")); os.IsNotExist(err) {
				f, _ := c.App.Metadata[envKey].(*Env).Contexts().Load()
				remote = f.Current != ""
			}
			if err := c.Set("context", contexts.Local); err != nil {
				return err
			}
		}
		if remote {
			return HostOnly(commandPath(c))
		}
		return WithClient(least, most, do)(c)
	}
}

// HostOnly returns the error of a command that cannot work over the network.
func HostOnly(command string) error {
	return api.Errorf(api.CodeUsage, "run it on that host, with the agent's socket",
		"'%s' works only on a host of a cluster", command)
}
