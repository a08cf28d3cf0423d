package commands

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// featuresPending is model.Yes while the processes of a container may lack a feature of its settings.
const featuresPending = "features pending"

// setting is a flag of run and set. Its values are written as they are observed. They never make the guest too
// small or too slow for the walk.
type setting struct {
	flag   string
	values []string
	weight float64 // how often it is drawn, relative to the others

	opaque   bool // the fact has another form than the value
	refusal  bool // the host or another setting may rule it out
	onlySet  bool // run has no such flag, or always gets it
	imported bool // import has the flag too
}

func settings() []setting {
	plain := func(flag string, values ...string) setting { return setting{flag: flag, values: values, weight: 1} }
	limit := func(flag string, values ...string) setting {
		return setting{flag: flag, values: values, weight: 0.5, imported: true}
	}
	rule := func(flag string, values ...string) setting { return setting{flag: flag, values: values, weight: 0.4} }
	hosts := []string{"host1", "host2", "host3"}
	return []setting{
		{flag: "ram", values: []string{"32M", "48M", "64M"}, weight: 8, onlySet: true},
		{flag: "cpus", values: []string{"0.5", "1"}, weight: 2, onlySet: true},
		{flag: "disk", values: []string{"64M", "96M", "128M"}, weight: 5, onlySet: true},
		{flag: "ha", values: []string{"true", "true", "false"}, weight: 4},
		{flag: "rm", values: []string{"true", "true", "false"}, weight: 3},
		{flag: "hostname", values: []string{"one", "two"}, weight: 2, imported: true},
		{flag: "label", values: []string{"team=red", "team=blue"}, weight: 3, imported: true},
		{flag: "env", values: []string{"WALK=1", "WALK=2"}, weight: 2},
		{flag: "expires", values: []string{"1000h"}, weight: 3, opaque: true},
		{flag: "restart", values: []string{"no", "always"}, weight: 2},
		{flag: "sleep-after", values: []string{"5s", "1h0m0s", "never"}, weight: 2},
		{flag: "disabled", values: []string{"true", "false"}, weight: 0.5, onlySet: true, refusal: true},
		plain("onboot", "yes", "no", "as-before"),
		plain("bootorder", "1", "5"),
		plain("description", "first", "second"),
		plain("nameserver", "192.0.2.1", "192.0.2.2"),
		plain("searchdomain", "example.org", "example.net"),
		plain("firewall", "deny tcp/81", "deny out tcp/25"),
		rule("wake-every", "24h0m0s", "never"),
		rule("wake-on", "tcp/80"),
		rule("allow-source", "192.0.2.128/25"),
		rule("filter-off", "eth0"),
		rule("guarantee", "16M", "0"),
		rule("constraint", "!slow"),
		rule("affinity", "group=g:-50"),
		rule("group", "g"),
		rule("policy", "pack", "spread"),
		rule("priority", "10", "0"),
		rule("preempt", "live", "never"),
		rule("stay", "true", "false"),
		rule("max-downtime", "1m0s"),
		rule("window", "00:00-23:59"),
		{flag: "max-per-host", values: []string{"20"}, weight: 0.3, refusal: true},
		{flag: "max-per-zone", values: []string{"20"}, weight: 0.3, refusal: true},
		{flag: "pin", values: hosts, weight: 0.2, refusal: true},
		{flag: "rpo", values: []string{"2s", "10s"}, weight: 0.5, refusal: true},
		{flag: "max-lag", values: []string{"5m0s"}, weight: 0.3, refusal: true},
		{flag: "feature", values: []string{"tun", "fuse"}, weight: 0.5, refusal: true, opaque: true, imported: true},
		{flag: "swap", values: []string{"8M", "0"}, weight: 0.3, refusal: true, imported: true},
		{flag: "numa", values: []string{"0", "none"}, weight: 0.2, refusal: true, imported: true},
		{flag: "inodes", values: []string{"8000"}, weight: 0.3, refusal: true, imported: true},
		{flag: "net-reserved", values: []string{"1mbit"}, weight: 0.3, refusal: true, imported: true},
		{flag: "mac", values: []string{"auto"}, weight: 0.5, opaque: true, imported: true},
		{flag: "ip", values: []string{"auto"}, weight: 1, opaque: true, imported: true},
		{flag: "timezone", values: []string{"UTC"}, weight: 0.3, refusal: true, opaque: true},
		{flag: "password", values: []string{"root:only-a-test"}, weight: 0.3, refusal: true, opaque: true},
		limit("pids", "200", "300"),
		limit("ram-soft", "24M", "0"),
		limit("cpuunits", "512", "2048"),
		limit("cpu-count", "1", "0"),
		limit("cpu-mask", "all", "none"),
		limit("read-rate", "500M", "0"),
		limit("write-rate", "500M", "0"),
		limit("read-iops", "50000", "0"),
		limit("write-iops", "50000", "0"),
		limit("net-in", "100mbit", "0"),
		limit("net-out", "100mbit", "0"),
		limit("disk-soft", "48M", "0"),
		limit("inodes-soft", "5000", "0"),
		limit("open-files-soft", "500", "0"),
		limit("sockets-soft", "500", "0"),
	}
}

func settingRows() []row {
	return []row{
		{"set", 18, ofContainer | selects, nil, drawSet, set},
		{"rename", 4, ofContainer, nil, drawRename, always(func(c *change) { c.ct["name"] = c.arg(1) })},
		{"label", 0.5, ofContainer, nil, drawLabel, always(func(c *change) { c.ct["label"] = c.arg(1) })},
		{"apply", 1, ofContainer | byDraw | waits | stepwise, notSuspended, drawApply, apply},
		{"firewall allow", 0.3, ofContainer, nil, drawRule, always(addRule)},
		{"firewall deny", 0.3, ofContainer, nil, drawRule, always(addRule)},
		{"firewall policy", 0.3, ofContainer, nil, drawPolicy, forgets("firewall")},
		{"firewall rm", 0.5, ofContainer, hasRules, drawRuleNumber, forgets("firewall")},
		{"firewall clear", 0.2, ofContainer, nil, nil, always(func(c *change) { c.ct["firewall"] = "" })},
		{"script set", 0.5, ofContainer, nil, drawScript, always(setScript)},
		{"script rm", 0.3, ofContainer, hasScript, drawScriptEvent, always(removeScript)},
	}
}

// drawSettings adds each setting that suits with a probability of p times its weight. The facts are those of the
// container, or nil for a new one.
func (d *draw) drawSettings(p float64, ct model.Facts, suits func(setting) bool) {
	for _, s := range settings() {
		if suits(s) && d.maybe(p*s.weight, s.flag, s.values...) {
			d.mayFail(s.refusal)
		}
	}
	if (d.Has("max-per-host") || d.Has("max-per-zone")) && !d.Has("group") {
		d.flag("group", "g")
	}
	d.mayFail(d.Has("ha") && (d.Has("pin") || d.Has("numa")))
	if ct != nil && d.Has("ha") {
		d.needsHosts()
	}
}

func drawSet(d *draw) bool {
	project := d.ct["project"]
	path := d.pick(model.Paths()...)
	mountsChange := !d.hasSnapshotWithMemory() && notSuspended(d)
	switch {
	case d.chance(0.15) && d.ct[model.Mount+path] == "" && d.ct.Is(model.Mounted+path, ""):
		d.drawVolume(project, path)
		d.mayFail(!mountsChange)
	case d.chance(0.15) && d.ct[model.Mount+path] != "":
		d.flag("unbind", path)
		_, writes := model.Source(d.ct[model.Mount+path])
		d.mayFail(writes && d.ct[model.State] != model.Stopped) // the server opens those that it finds at its boot
		d.mayFail(!mountsChange)
	case d.chance(0.2) && d.ct.Is("bind", ""):
		d.drawDirectory()
		d.mayFail(!mountsChange)
	case d.chance(0.3) && d.ct["bind"] != "":
		d.flag("unbind", DirectoryPath)
		d.mayFail(!mountsChange)
	case d.chance(0.15):
		d.drawNetworkChange()
	case d.maybe(0.04, "name", d.newName(project)):
	case d.maybe(0.02, "unset-env", "WALK"):
		d.mayFail(true)
	case !d.Patient && d.maybe(0.03, "expires", "1s"):
		return true
	}

	for len(d.Flags) == 0 {
		d.drawSettings(0.025, d.ct, func(setting) bool { return true })
	}
	d.mayFail(rulesOutHA(d.value("bind")) && d.ct["ha"] != "false")
	d.mayFail(rulesOutHA(d.ct["bind"]) && (d.Has("ha") || d.Has("rpo")))
	d.mayFail(d.Has("ram") && !d.fits(project, 1, 0))
	d.mayFail(d.Has("disk") && (!isStopped(d) || !d.fits(project, 0, 1))) // the agent may lack CAP_SYS_RESOURCE
	return true
}

func (d *draw) drawNetworkChange() {
	addresses := strings.Split(d.ct["ip"], ",")
	switch {
	case d.chance(0.3) && d.ct["publish"] == "":
		d.flag("publish", "auto:80")
	case d.chance(0.4) && d.ct["publish"] != "":
		d.flag("unpublish", "auto:80")
		d.mayFail(true) // a restore may have fixed the port
	case d.chance(0.5) && len(addresses) > 1:
		d.flag("ip-del", addresses[0])
	case d.chance(0.5) && d.ct["nic-add"] != "":
		d.flag("nic-del", "eth1")
		d.mayFail(true)
	case d.maybe(0.5, "ip-add", "auto"):
	default:
		d.flag("nic-add", "eth1,network="+extraNetwork)
		d.mayFail(true)
	}
}

// drawVolume mounts a volume that is mostly unused. It adds nothing if the project has none.
func (d *draw) drawVolume(project, path string) {
	volumes := d.unusedVolumes(project)
	if d.chance(0.1) {
		volumes = d.World.Where(model.Volume, func(v model.Facts) bool { return v["project"] == project })
	}
	source := d.pick(volumes...)
	volume := d.World.Get(model.Volume, source)
	if volume == nil || strings.HasPrefix(d.value("volume"), volume["name"]+":") {
		return
	}
	d.flag("volume", volume["name"]+":"+path+d.pick("", "", "", model.ReadOnly))
	d.mayFail(len(users(d.World, source)) > 0 || volume[VolumeHost] != "")
	d.needsHosts()
}

func set(c *change) bool {
	if c.Has("name") {
		c.ct["name"] = c.value("name")
	}
	if c.Has("feature") && c.ct[model.State] != model.Stopped {
		c.ct[featuresPending] = model.Yes
	}
	if !c.applySettings(c.ct) {
		return false
	}
	if c.Has("volume") || c.Has("unbind") {
		c.ct.Remount()
	}
	switch {
	case c.ct[model.Trashed] == model.Yes:
		c.ct.Forget("expires") // it has none when it is restored
	case c.value("expires") == "1s":
		endByItself(c.ct)
	}
	return true
}

// applySettings gives a container the settings among the flags. It returns false if a volume does not exist.
func (c *change) applySettings(ct model.Facts) bool {
	if c.Has("ha") || c.Has("rpo") {
		ct.Forget("ha", "rpo", "max-lag")
	}
	if c.Has("rm") {
		ct.Forget("restart") // its default depends on rm
	}
	for _, s := range settings() {
		switch {
		case !c.Has(s.flag):
		case s.opaque:
			ct.Forget(s.flag)
		default:
			ct[s.flag] = c.value(s.flag)
		}
	}

	for _, flag := range c.Flags {
		switch name, value := splitFlag(flag); name {
		case "storage":
			ct[name] = value
		case "bind":
			ct[name] = value
			if isTiedByDirectory(ct) {
				ct.Forget("pin") // it is pinned to the host that it has at that moment
			}
		case "expires":
			if value != "never" {
				value = model.Without("never")
			}
			ct[name] = value
		case "publish":
			ct[name] = model.With(":80")
		case "unpublish":
			ct["publish"] = ""
		case "ip-add":
			ct["ip"] = model.With(",")
		case "ip-del":
			ct["ip"] = model.Without(value + ",")
		case "nic-add":
			ct[name] = model.With("eth1")
		case "nic-del":
			ct["nic-add"] = ""
		case "unset-env":
			ct["env"] = ""
		case "unbind":
			if value == DirectoryPath {
				ct["bind"] = ""
			} else {
				ct[model.Mount+value] = ""
			}
		case "volume":
			if !c.mount(ct, value) {
				return false
			}
		}
	}
	return true
}

// mount applies NAME:PATH[:ro]. It returns false if the volume does not exist.
func (c *change) mount(ct model.Facts, text string) bool {
	text, readOnly := strings.CutSuffix(text, model.ReadOnly)
	name, path, _ := strings.Cut(text, ":")
	source := c.world.Named(model.Volume, ct["project"], name)
	ct[model.Mount+path] = source
	if readOnly {
		ct[model.Mount+path] += model.ReadOnly
	}
	return source != ""
}

func drawRename(d *draw) bool {
	d.add(d.newName(d.ct["project"]))
	return true
}

func drawLabel(d *draw) bool {
	d.add(d.pick("team=red", "team=blue"))
	return true
}

func drawApply(d *draw) bool {
	d.flag("project", d.ct["project"])
	d.flag("file", "-")
	d.Stdin = fmt.Sprintf("name: %s\ndescription: %s\n", d.ct["name"], d.pick("third", "fourth"))
	if d.chance(0.5) {
		d.Stdin = fmt.Sprintf("name: %s\nstate: %s\n", d.ct["name"], d.pick("running", "stopped"))
	}
	return d.Alone && d.ct[model.Trashed] == model.No // the file has a name, and would create a missing container
}

func apply(c *change) bool {
	switch words := strings.Fields(c.Stdin); {
	case words[2] == "description:":
		c.ct["description"] = words[3]
	case slices.Contains(words, "running"):
		startContainer(c.ct)
	default:
		c.ct.Stop()
	}
	return true
}

func drawRule(d *draw) bool {
	d.add("tcp/82")
	d.maybe(0.3, "peer", "192.0.2.0/24")
	d.maybe(0.3, "out")
	d.mayFail(d.maybe(0.3, "at", "1") || strings.Contains(d.ct["firewall"], "tcp/82"))
	return true
}

func addRule(c *change) { c.ct["firewall"] = model.With("tcp/82") }

func drawPolicy(d *draw) bool {
	if !d.maybe(0.3, "in", "allow") {
		d.flag("out", d.pick("allow", "deny"))
	}
	return true
}

func hasRules(d *draw) bool { return strings.Contains(d.ct["firewall"], "tcp/") }

func drawRuleNumber(d *draw) bool {
	d.add("1")
	return true
}

func drawScript(d *draw) bool {
	d.add(d.pick("premount", "mount", "start", "stop", "umount", "postumount", "premigrate", "postmigrate"), "-")
	d.Stdin = "#!/bin/sh\n"
	d.maybe(0.3, "timeout", "2m")
	return true
}

func setScript(c *change) { c.ct["scripts"] = model.With("[" + c.arg(1) + "]") }

func hasScript(d *draw) bool { return d.ct["scripts"] != "" }

func drawScriptEvent(d *draw) bool {
	event := d.pick(strings.Fields(d.ct["scripts"])...)
	d.add(strings.Trim(event, "[]"))
	return event != ""
}

func removeScript(c *change) { c.ct["scripts"] = model.Without("[" + c.arg(1) + "]") }
