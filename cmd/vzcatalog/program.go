package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/goccy/go-yaml"
)

// step is one of the operations that each program goes through.
type step string

const (
	setupStep     step = "set-up"
	migrationStep step = "migration"
	sleepStep     step = "sleep"
	snapshotStep  step = "snapshot"
	failoverStep  step = "failover"
)

// operations lists the steps after the set-up, in order.
var operations = []step{migrationStep, sleepStep, snapshotStep, failoverStep}

// The values of program.State.
const (
	noState     = "none"   // the program stores nothing for its client
	memoryState = "memory" // a boot may lose what it stored
	diskState   = "disk"   // what it acknowledged survives a boot
)

// program is one directory of the catalog. The exported fields are the keys of its program.yaml.
type program struct {
	Title          string   `yaml:"title"`           // the first column of the table
	Packages       []string `yaml:"packages"`        // Debian packages; the table shows the version of the first
	ClientPackages []string `yaml:"client_packages"` // what client.py needs besides Python
	Units          []string `yaml:"units"`           // systemd units whose main processes must survive
	State          string   `yaml:"state"`
	Flags          []string `yaml:"flags"`    // for `vzcluster run`
	Version        string   `yaml:"version"`  // a shell command that prints the version, if no package has it
	Unstable       bool     `yaml:"unstable"` // the packages come from Debian sid
	// A stack takes the packages, the set-up and the client of the program Base, and runs its compose.yaml with Engine.
	Base   string `yaml:"base"`
	Engine string `yaml:"engine"`
	// Steps that need hosts with kernels of their own.
	QEMUOnly []step `yaml:"qemu_only"`
	// For each step that vzcluster is known to refuse, a part of its error. The table shows it as the reason.
	Refused map[step]string `yaml:"refused"`

	name, dir string
	base      *program // nil unless it is a stack
}

// loadPrograms reads all directories below dir, in the order of their names.
func loadPrograms(dir string) ([]program, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to read the catalog: %w; run vzcatalog in the top directory of a checkout", err)
	}
	var programs []program
	for _, entry := range entries {
		p := program{name: entry.Name(), dir: filepath.Join(dir, entry.Name())}
		if err := p.load(); err != nil {
			return nil, fmt.Errorf("%s: %w; see docs/internals/catalog.md", p.dir, err)
		}
		programs = append(programs, p)
	}
	return programs, nil
}

func (p *program) load() error {
	text, err := os.ReadFile(filepath.Join(p.dir, "program.yaml"))
	if err != nil {
		return err
	}
	if err := yaml.UnmarshalWithOptions(text, p, yaml.Strict()); err != nil {
		return err
	}
	files := []string{"setup.sh", "client.py"}
	if p.Base != "" {
		files = []string{"compose.yaml"}
		if err := p.loadBase(); err != nil {
			return err
		}
	}
	for _, name := range files {
		if _, err := os.Stat(filepath.Join(p.dir, name)); err != nil {
			return err
		}
	}
	if p.Title == "" || len(p.Packages) == 0 || len(p.Units) == 0 {
		return errors.New("program.yaml needs a title, packages, and units")
	}
	if !slices.Contains([]string{noState, memoryState, diskState}, p.State) {
		return fmt.Errorf("state is %q; use %s, %s, or %s", p.State, noState, memoryState, diskState)
	}
	named := slices.Clone(p.QEMUOnly)
	for s := range p.Refused {
		named = append(named, s)
	}
	for _, s := range named {
		if !slices.Contains(operations, s) {
			return fmt.Errorf("there is no step %q; use one of %v", s, operations)
		}
	}
	return nil
}

// relaxedOptions returns the sandbox options that the program's units lack. It takes api.Container.RelaxedUnits.
func (p *program) relaxedOptions(byUnit map[string][]string) (options []string) {
	for _, unit := range p.Units {
		file := strings.TrimSuffix(unit, ".service")
		if template, _, isInstance := strings.Cut(file, "@"); isInstance {
			file = template + "@"
		}
		options = append(options, byUnit[file+".service"]...)
	}
	slices.Sort(options)
	return slices.Compact(options)
}

// checkClient returns an error unless the client has the method stored exactly if the program has state.
func (p *program) checkClient(hasStored bool) error {
	switch {
	case hasStored && p.State == noState:
		return fmt.Errorf("client.py has stored(), whose result would not be checked; set state to %s or %s",
			memoryState, diskState)
	case !hasStored && p.State != noState:
		return fmt.Errorf("state is %s, but client.py has no stored(); add it, or set state to %s", p.State, noState)
	}
	return nil
}

// selectPrograms returns one part of the programs whose names match a pattern. The part "2/3" has every third program,
// beginning with the second.
func selectPrograms(programs []program, pattern, part string) ([]program, error) {
	matcher, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("-run is no regular expression: %w", err)
	}
	var index, parts int
	_, err = fmt.Sscanf(part, "%d/%d", &index, &parts)
	if err != nil || index < 1 || index > parts {
		return nil, fmt.Errorf("-part is %q; use a value such as 2/3", part)
	}
	matching := slices.DeleteFunc(slices.Clone(programs), func(p program) bool { return !matcher.MatchString(p.name) })
	var selected []program
	for i := index - 1; i < len(matching); i += parts {
		selected = append(selected, matching[i])
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("part %s has no program that matches %q; %s lists the names", part, pattern, catalogDir)
	}
	return selected, nil
}
