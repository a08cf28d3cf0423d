package main

import (
	"context"
	_ "embed"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

//go:embed stack.sh
var stackScript string

// enginePackages has the values of program.Engine.
var enginePackages = map[string][]string{
	"docker": {"docker.io", "docker-cli", "docker-compose"},
	"podman": {"podman", "podman-compose", "crun", "aardvark-dns", "nftables"},
}

// loadBase completes a stack. The table shows the version of its engine.
func (p *program) loadBase() error {
	if enginePackages[p.Engine] == nil {
		return fmt.Errorf("engine is %q; use docker or podman", p.Engine)
	}
	p.base = &program{name: p.Base, dir: filepath.Join(p.dir, "..", p.Base)}
	if err := p.base.load(); err != nil {
		return err
	}
	p.Packages = slices.Concat(enginePackages[p.Engine], p.base.Packages, p.Packages)
	p.ClientPackages = p.base.ClientPackages
	p.State = p.base.State
	p.QEMUOnly = p.base.QEMUOnly
	p.Units = []string{"stack"}
	p.Flags = append([]string{"--feature", "nesting", "--ram", "1500M", "--disk", "6G"}, p.Flags...)
	return nil
}

// startStack moves the base program, which is set up, into nested containers.
func (t *trial) startStack(ctx context.Context) error {
	p := t.program
	if err := t.bed.send(ctx, p.dir, []string{"."}, p.name, "/srv/stack"); err != nil {
		return err
	}
	variables := fmt.Sprintf("engine=%s units='%s'\n", p.Engine, strings.Join(p.base.Units, " "))
	_, err := t.shell(ctx, variables+stackScript)
	return err
}

// nestedProcesses returns a script that identifies the running containers of a stack. It fails if the engine cannot
// enter one, or start another.
func (p *program) nestedProcesses() string {
	if p.base == nil {
		return ""
	}
	return fmt.Sprintf(`
		for id in $(%[1]s ps -aq | sort); do
			%[1]s inspect -f '{{.State.Pid}} {{.State.StartedAt}}' $id
			%[1]s exec $id cat /proc/1/comm
		done
		%[1]s run --rm base true`, p.Engine)
}
