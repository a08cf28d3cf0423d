package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
)

// vmCommand runs a lab of virtual machines. It stays in the foreground because the machines exit with it.
func vmCommand() *cli.Command {
	return &cli.Command{
		Name: "vm", Usage: "run a lab of QEMU virtual machines, each with its own kernel, until Ctrl-C",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "hosts", Aliases: []string{"n"}, Value: 2, Usage: "create `N` machines"},
			&cli.StringFlag{Name: "host-ram", Value: "1536M", Usage: "memory `SIZE` of each machine"},
		},
		Action: command.WithEnv(0, 0, runVMs),
	}
}

func runVMs(e *command.Env, c *cli.Context) error {
	o := vm.Options{Hosts: c.Int("hosts"), Progress: func(step string) { e.Progressf("lab: %s", step) }}
	if o.Hosts < 1 || o.Hosts > vm.MaxHosts {
		return command.Usagef(c, "--hosts must be between 1 and %d", vm.MaxHosts)
	}
	var err error
	if o.Memory, err = flags.Value(c, "host-ram", cluster.ParseMemory); err != nil {
		return err
	}
	if o.Binary, err = os.Executable(); err != nil {
		return fmt.Errorf("failed to locate the vzcluster binary: %w", err)
	}
	if o.Binary, err = filepath.EvalSymlinks(o.Binary); err != nil {
		return fmt.Errorf("failed to locate the vzcluster binary: %w", err)
	}
	start := time.Now()
	l, err := vm.Up(c.Context, o)
	if err != nil {
		return err
	}
	e.Progressf("lab: ready in %.0f s; to use it, run one of these in another shell:", time.Since(start).Seconds())
	for _, m := range l.Machines() {
		if _, err := fmt.Fprintf(e.Stdout, "export VZCLUSTER_HOST=unix://%s   # %s; for a shell: %s\n", m.Socket(),
			m.Name, m.Shell()); err != nil {
			return err
		}
	}
	<-c.Context.Done()
	return l.Down()
}
