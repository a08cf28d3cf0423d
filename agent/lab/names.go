package lab

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/cgroup"
)

// CheckName returns an error if name is not a valid lab name.
func CheckName(name string) error {
	if !regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,30}$`).MatchString(name) {
		return fmt.Errorf("invalid lab name %q: use lowercase letters, digits and hyphens", name)
	}
	return nil
}

// Exists reports whether any part of a lab exists, even of a broken one. An empty dir means DefaultDir.
func Exists(dir, name string) (bool, error) {
	if dir == "" {
		dir = DefaultDir
	}
	tree, err := cgroup.OpenTree("")
	if err != nil {
		return false, err
	}
	l := &Lab{dir: filepath.Join(dir, name), name: name, tree: tree}
	traces := []string{l.dir}
	for _, d := range tree.Dirs() {
		traces = append(traces, filepath.Join(d, l.group("")))
	}
	return slices.ContainsFunc(traces, func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}), nil
}

// List returns the names of the running labs that the caller can see. An empty dir means DefaultDir.
func List(dir string) []string {
	if dir == "" {
		dir = DefaultDir
	}
	names := []string{DefaultName} // for callers who may not list the directory
	if entries, err := os.ReadDir(dir); err == nil {
		names = nil
		for _, e := range entries {
			names = append(names, e.Name())
		}
	}
	return slices.DeleteFunc(names, func(name string) bool {
		s, err := loadState(filepath.Join(dir, name))
		return err != nil || !s.anyAlive()
	})
}

func (l *Lab) errPoweredOff(host string) error {
	return fmt.Errorf("%s is powered off; start it with `vzcluster lab start%s %s`", host, l.nameFlag(), host)
}

func (l *Lab) errNotUp() error {
	if running := List(filepath.Dir(l.dir)); l.name == DefaultName && len(running) > 0 && running[0] != l.name {
		return fmt.Errorf("%s: %w; select a running one with `--name %s`", l.name, ErrNotUp, running[0])
	}
	return fmt.Errorf("%s: %w; start it with `vzcluster lab up%s`", l.name, ErrNotUp, l.nameFlag())
}

func (l *Lab) errNoMachine(host string) error {
	return fmt.Errorf("%s: %w; list the machines with `vzcluster lab status%s`", host, ErrNoMachine, l.nameFlag())
}

// nameFlag returns the command-line flag that selects this lab, for use in hints.
func (l *Lab) nameFlag() string {
	if l.name == DefaultName {
		return ""
	}
	return " --name " + l.name
}
