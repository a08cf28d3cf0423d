package main

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
)

// labVMCommand is the second kind of lab. It stays in the foreground, since its machines end with the process.
func (e *env) labVMCommand() *cli.Command {
	return &cli.Command{
		Name: "vm", Usage: "run a lab of QEMU virtual machines, each with its own kernel, until Ctrl-C",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "hosts", Aliases: []string{"n"}, Value: 2, Usage: "create `N` machines"},
			&cli.StringFlag{Name: "host-ram", Value: "1536M", Usage: "memory `SIZE` of each machine"},
		},
		Action: e.labVM,
	}
}

func (e *env) labVM(c *cli.Context) error {
	if err := countArgs(c, 0, 0); err != nil {
		return err
	}
	o := vm.Options{Hosts: c.Int("hosts"), Tell: func(step string) { e.progress("lab: %s", step) }}
	if o.Hosts < 1 || o.Hosts > vm.MaxHosts {
		return usagef(c, "--hosts must be between 1 and %d", vm.MaxHosts)
	}
	var err error
	if o.Memory, err = flagValue(c, "host-ram", parseAmount); err != nil {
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
	e.progress("lab: ready in %.0f s; to use it, run one of these in another shell:", time.Since(start).Seconds())
	for _, m := range l.Machines() {
		if _, err := fmt.Fprintf(e.stdout, "export VZCLUSTER_HOST=unix://%s   # %s; for a shell: %s\n", m.Socket(), m.Name, m.Shell()); err != nil {
			return err
		}
	}
	<-c.Context.Done()
	return l.Down()
}
