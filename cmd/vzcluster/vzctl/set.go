package vzctl

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
)

// set changes a container. It always saves the changes, because settings exist only in the cluster's state.
func (t *tool) set(ctx context.Context, ct string, args []string) error {
	var p params
	var save, force bool // --force only affects saving, which always happens
	var sample, mode string
	setmode := option{name: "setmode", value: true, set: func(v string) error {
		if v != "restart" && v != "ignore" {
			return fmt.Errorf("expected restart or ignore, not %s", v)
		}
		mode = v
		return nil
	}}
	options := append(p.options(), p.passwordOption(), setmode, stringOption("applyconfig", &sample), flag("save", &save), flag("force", &force),
		t.ignored("applyconfig_map", "set the name with --name", true),
		t.ignored("reset_ub", "a container's limits always match its saved settings", false),
		t.ignored("offline-resize", "the host's storage decides whether --diskspace needs a stopped container", false))
	if err := noArgs(parse(args, options)); err != nil {
		return err
	}
	if sample != "" {
		from, err := readSample(sample)
		if err != nil {
			return err
		}
		from.template, from.set.Hostname, from.ipAdd = "", nil, nil // a sample must not change these
		from.overlay(p)
		p = from
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	t.warnAll(p.warnings)
	now, err := t.apply(ctx, c, p, save)
	if err != nil {
		return err
	}
	if mode != "ignore" {
		t.warnAll(now.Notes)
	}
	if mode == "restart" && running(now) && !slices.Equal(now.Features, c.Features) { // only features need a restart
		return t.restartContainer(ctx, now, false, false)
	}
	return nil
}

// apply makes the changes and returns the updated container.
func (t *tool) apply(ctx context.Context, c api.Container, p params, save bool) (api.Container, error) {
	p.set.IPAdd, p.set.IPDel = p.ipAdd, p.ipDel
	if slices.Contains(p.ipDel, "all") {
		p.set.IPDel = slices.Clone(c.Addresses)
	}
	if slices.Contains(p.set.NICDel, "all") {
		p.set.NICDel = nil
		for _, n := range c.NICs {
			p.set.NICDel = append(p.set.NICDel, n.Name)
		}
	}
	switch {
	case p.template != "":
		return c, fail(codeValue, "The template of a container cannot be changed; nothing was changed")
	case !p.hasChanges() && len(p.passwords) == 0:
		t.printf("No changes in CT configuration, not saving")
		return c, nil
	}
	inside, err := t.hashPasswords(p)
	if err != nil {
		return c, err
	}
	if !p.hasChanges() {
		return c, t.setPasswords(ctx, c, inside)
	}
	first := inside
	first.Check = true // check first, so that a refusal changes nothing
	if err := t.setPasswords(ctx, c, first); err != nil {
		return c, err
	}
	now, err := t.cl.Set(ctx, id(c), p.set)
	if err != nil {
		if api.CodeOf(err) == api.CodeConflict && p.set.Name != nil {
			return c, fail(codeName, "Conflict: %v", err)
		}
		return c, classifyIPError(err, p.ipAdd)
	}
	if err := t.setPasswords(ctx, c, inside); err != nil {
		return now, err
	}
	t.reportChanges(p)
	if !save {
		t.printf("WARNING: The settings were saved without --save: temporary settings are not supported")
		return now, nil
	}
	t.printf("CT configuration saved to the cluster")
	return now, nil
}

// reportChanges prints the changes in vzctl's wording.
func (t *tool) reportChanges(p params) {
	s := p.set
	if len(s.IPDel) > 0 {
		t.printf("Deleting IP address(es): %s", strings.Join(s.IPDel, " "))
	}
	if len(s.IPAdd) > 0 {
		t.printf("Adding IP address(es): %s", strings.Join(s.IPAdd, " "))
	}
	if s.RAM != nil || s.Swap != nil || s.PIDs != nil {
		t.printf("UB limits were set successfully")
	}
	if s.CPUUnits != nil {
		t.printf("Setting CPU units: %d", *s.CPUUnits)
	}
	if s.MilliCPU != nil {
		t.printf("Setting CPU limit: %d", *s.MilliCPU/10)
	}
	if s.CPUCount != nil && *s.CPUCount > 0 {
		t.printf("Setting CPUs: %d", *s.CPUCount)
	}
	if s.CPUMask != nil && *s.CPUMask != "" {
		t.printf("Setting CPU mask: %s", *s.CPUMask)
	}
	if s.NUMANodes != nil {
		t.printf("Setting NUMA node mask: %s", *s.NUMANodes)
	}
	for _, n := range s.NICAdd {
		t.printf("Configure veth devices: %s", n.Name)
	}
	for _, name := range s.NICDel {
		t.printf("Deleting network interface: %s", name)
	}
	if len(s.NameServers)+len(s.SearchDomains) > 0 {
		t.printf("File resolv.conf was modified")
	}
	if s.Hostname != nil {
		t.printf("Set hostname: %s", *s.Hostname)
	}
	if s.Name != nil {
		t.printf("Name %s assigned", *s.Name)
	}
}
