package daemon

import (
	"cmp"
	"errors"
	"os/exec"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/runtime/host/units"
)

func setupCommand(setupScript string) *cli.Command {
	return &cli.Command{
		Name: "setup", Usage: "enable post-copy, or prepare a host without the .deb package",
		ArgsUsage: "[install|remove]",
		Description: `Installs the Debian packages, the group and the sysctls that a host needs,
and prints each change. The .deb package does that by itself, except for
what the flags add. 'setup remove' undoes the changes.`,
		Flags: []cli.Flag{
			&cli.BoolFlag{
				Name: "post-copy",
				Usage: "with install: also set vm.unprivileged_userfaultfd, which post-copy migration needs; " +
					"this lets any local user stall the kernel on page faults",
			},
			&cli.BoolFlag{Name: "machines", Usage: "with install: also install QEMU, which 'vzcluster lab vm' needs"},
		},
		Action: command.WithEnv(0, 1, func(e *command.Env, c *cli.Context) error {
			what := cmp.Or(c.Args().First(), "install")
			if what != "install" && what != "remove" {
				return command.Usagef(c, "unknown action %q; use install or remove", what)
			}
			args := []string{"-c", setupScript, "vzcluster-setup", what}
			for _, flag := range []string{"post-copy", "machines"} {
				if !c.Bool(flag) {
					continue
				}
				if what != "install" {
					return command.Usagef(c, "--%s can only be used with 'vzcluster setup install'", flag)
				}
				args = append(args, "--"+flag)
			}
			cmd := exec.CommandContext(c.Context, "sh", args...)
			cmd.Env = append(cmd.Environ(), "VZCLUSTER_SYSCTLS="+units.Sysctls)
			cmd.Stdin = e.Stdin
			cmd.Stdout = e.Stdout
			cmd.Stderr = e.Stderr
			err := cmd.Run()
			if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
				return command.ExitCode(max(exit.ExitCode(), 1)) // the script has printed the error
			} else if err != nil {
				return api.Errorf(api.CodeFailed, "", "failed to run the setup script: %v", err)
			}
			return nil
		}),
	}
}
