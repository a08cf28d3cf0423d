package vzctl

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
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
	options := append(p.options(), p.passwordOption(), setmode, stringOption("applyconfig", &sample),
		flag("save", &save), flag("force", &force),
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
		// A sample must not change these, or the hostname.
		from.template = ""
		from.ipAdd = nil
		delete(from.set, "hostname")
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
	ipDel := p.ipDel
	nicDel := setting.Get[[]string](p.set, "nic_del")
	if slices.Contains(ipDel, "all") {
		ipDel = c.Addresses
	}
	if slices.Contains(nicDel, "all") {
		nicDel = nil
		for _, n := range c.NICs {
			nicDel = append(nicDel, n.Name)
		}
	}
	for key, words := range map[string][]string{"ip_add": p.ipAdd, "ip_del": ipDel, "nic_del": nicDel} {
		_ = p.put(key, words)
		if len(words) == 0 {
			delete(p.set, key)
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
	now, err := t.cl.Set(ctx, id(c), api.SetRequest(p.set))
	if err != nil {
		if api.CodeOf(err) == api.CodeConflict && p.set["name"] != nil {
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
	if ips := setting.Get[[]string](s, "ip_del"); ips != nil {
		t.printf("Deleting IP address(es): %s", strings.Join(ips, " "))
	}
	if len(p.ipAdd) > 0 {
		t.printf("Adding IP address(es): %s", strings.Join(p.ipAdd, " "))
	}
	if s["ram"] != nil || s["swap"] != nil || s["pids"] != nil {
		t.printf("UB limits were set successfully")
	}
	if s["cpuunits"] != nil {
		t.printf("Setting CPU units: %d", s["cpuunits"])
	}
	if milli, ok := s["cpus"].(cluster.Millicores); ok {
		t.printf("Setting CPU limit: %d", milli/10)
	}
	if n := setting.Get[int64](s, "cpu_count"); n > 0 {
		t.printf("Setting CPUs: %d", n)
	}
	if mask := setting.Get[string](s, "cpu_mask"); mask != "" {
		t.printf("Setting CPU mask: %s", mask)
	}
	if s["numa"] != nil {
		t.printf("Setting NUMA node mask: %s", s["numa"])
	}
	for _, n := range setting.Get[[]cluster.NIC](s, "nic") {
		t.printf("Configure veth devices: %s", n.Name)
	}
	for _, name := range setting.Get[[]string](s, "nic_del") {
		t.printf("Deleting network interface: %s", name)
	}
	if s["nameserver"] != nil || s["searchdomain"] != nil {
		t.printf("File resolv.conf was modified")
	}
	if s["hostname"] != nil {
		t.printf("Set hostname: %s", s["hostname"])
	}
	if s["name"] != nil {
		t.printf("Name %s assigned", s["name"])
	}
}
