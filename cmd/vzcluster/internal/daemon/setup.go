package daemon

import (
	"cmp"
	"errors"
	"os/exec"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func setupCommand(setupScript string) *cli.Command {
	return &cli.Command{
		Name: "setup", Usage: "install or remove the software and sysctls that this host needs", ArgsUsage: "[install|remove|list]",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "keep-packages", Usage: "with remove: keep the installed packages"},
			&cli.BoolFlag{Name: "post-copy", Usage: "with install: also set vm.unprivileged_userfaultfd, which post-copy migration needs; this lets any local user stall the kernel on page faults"},
			&cli.BoolFlag{Name: "machines", Usage: "with install: also install QEMU, which 'vzcluster lab vm' needs"},
		},
		Action: command.WithEnv(0, 1, func(e *command.Env, c *cli.Context) error {
			what := cmp.Or(c.Args().First(), "install")
			if !slices.Contains([]string{"install", "remove", "list"}, what) {
				return command.Usagef(c, "unknown action %q; use install, remove or list", what)
			}
			args := []string{"-c", setupScript, "vzcluster-setup", what}
			for _, option := range []struct{ name, of string }{{"keep-packages", "remove"}, {"post-copy", "install"}, {"machines", "install"}} {
				if !c.Bool(option.name) {
					continue
				}
				if what != option.of {
					return command.Usagef(c, "--%s can only be used with 'vzcluster setup %s'", option.name, option.of)
				}
				args = append(args, "--"+option.name)
			}
			cmd := exec.CommandContext(c.Context, "sh", args...)
			cmd.Stdin, cmd.Stdout, cmd.Stderr = e.Stdin, e.Stdout, e.Stderr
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
