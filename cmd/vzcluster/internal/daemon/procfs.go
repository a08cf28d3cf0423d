package daemon

import (
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/cgroup/procview"
	"github.com/vzcluster/vzcluster/runtime/engine"
)

// procFSCommand is started by the agent to serve /proc files that reflect each container's limits.
func procFSCommand() *cli.Command {
	return &cli.Command{Name: "figures", Hidden: true, ArgsUsage: "CGROUP DIR", Action: func(c *cli.Context) error {
		if c.NArg() != 2 { // without DIR it would mount over the working directory
			return errors.New("this command is internal to the agent and takes CGROUP and DIR")
		}
		groups, err := cgroup.New(cgroup.Config{Parent: c.Args().First()})
		if err != nil {
			return err
		}
		return procview.Serve(c.Args().Get(1), groups)
	}}
}

// newProcFS returns the supervisor of that process.
func newProcFS(cfg config.Config, e *engine.Inspector, log *slog.Logger) *procview.Process {
	return &procview.Process{
		Command: []string{"/proc/self/exe", "figures", cfg.Runtime.CgroupParent}, Dir: procFSDir(cfg), Log: log,
		Adopt: func(pid int) error {
			tree, err := cgroup.OpenTree("")
			if err != nil {
				return err
			}
			// outside the agent's cgroup, which systemd kills with the agent
			path := "/" + cfg.Runtime.CgroupParent + "/figures"
			if err := tree.Create(path); err != nil {
				return err
			}
			return tree.Add(path, pid)
		},
		Processes: e.AllPIDs,
	}
}

func procFSDir(cfg config.Config) string { return filepath.Join(cfg.RunDir, "figures") }
