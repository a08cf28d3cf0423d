// Package kerneltest lists the network objects of a lab host, with the ways in which another program can remove or
// change each of them. It reads whole tables of the kernel and knows none of the agent's names, so it also finds the
// objects that a later agent makes.
//
// The one rule for callers: list again after a change, because the handles of the other objects may be stale.
package kerneltest

import (
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/network"
)

// Changes holds the ways to damage one object, by a name such as "delete".
type Changes map[string]func() error

// Objects holds objects by a description that a correct repair keeps. Its first word is the kind.
type Objects map[string]Changes

// Host is the network namespace of a machine in a lab.
type Host struct {
	pid      int
	settings []setting
}

// NewHost returns the host whose init has a PID. Its settings count as the agent's if they now differ from those of the
// machine of the PID plain, which runs no agent.
func NewHost(pid, plain int) (*Host, error) {
	settings, err := changedSettings(pid, plain)
	return &Host{pid, settings}, err
}

// List returns the objects that the host has now. It may fail while they change.
func (h *Host) List() (Objects, error) {
	all := Objects{}
	err := h.Do(func() error {
		all.addSettings(h.settings)
		return errors.Join(all.addInterfaces(), all.addEntries(), all.addTables())
	})
	return all, err
}

// Do calls a function, such as one of Changes, in the host's namespace.
func (h *Host) Do(f func() error) error { return network.InNamespace(h.pid, f) }

// Names returns the descriptions in order.
func (o Objects) Names() []string { return slices.Sorted(maps.Keys(o)) }

// Compare returns an error that names the differences from want, if any.
func (o Objects) Compare(want Objects) error {
	missing, surplus := want.without(o), o.without(want)
	if len(missing)+len(surplus) == 0 {
		return nil
	}
	return fmt.Errorf("missing: %q; surplus: %q", missing, surplus)
}

func (o Objects) without(other Objects) []string {
	return slices.DeleteFunc(o.Names(), func(name string) bool {
		_, has := other[name]
		return has
	})
}

func output(line string) (string, error) {
	words := strings.Fields(line)
	out, err := exec.Command(words[0], words[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return string(out), nil
}

// command returns a change that runs a command line without a shell.
func command(format string, args ...any) func() error {
	return func() error {
		_, err := output(fmt.Sprintf(format, args...))
		return err
	}
}
