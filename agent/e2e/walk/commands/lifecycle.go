package commands

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

func lifecycleRows() []row {
	const action = ofContainer | selects | waits | overtaken
	return []row{
		{"run", 7, waits | overtaken | upkeep, hasSpace, drawCreate, create},
		{"create", 1, 0, hasSpace, drawCreate, create},
		{"import", 0.7, 0, hasSpace, drawImport, importRoot},
		{"start", 18, action | upkeep, isDown, drawStart, always(start)},
		{"resume", 8, action, isSuspended, nil, always(start)},
		{"stop", 7, action, isUp, drawStop, always(stop)},
		{"restart", 2, action, isUp, drawRestart, always(restart)},
		{"suspend", 3, action, isUp, drawForce, suspend},
		{"sleep", 5, action, isUp, nil, sleep},
		{"destroy", 8, action | confirms | upkeep, isCrowded, drawDestroy, always(destroy)},
		{"undelete", 2, ofContainer | inTrash, nil, drawUndelete, undelete},
		{"trash restore", 2, ofContainer | inTrash, nil, drawUndelete, undelete},
		{"trash empty", 4, byDraw | waits | confirms | upkeep, nil, drawEmptyTrash, always(emptyTrash)},
		{"migrate", 10, ofContainer | selects, nil, drawMigrate, always(migrate)},
		{"failover", 5, ofContainer | waits | confirms | overtaken, hasStandby, drawForce, always(failOver)},
		{"operation stop", 2, ofContainer, overlaps, drawStopOperation, nil},
	}
}

func hasSpace(d *draw) bool {
	return slices.ContainsFunc(Projects(), func(project string) bool { return d.fits(project, 2, 2) })
}

func isSuspended(d *draw) bool { return d.ct[model.State] == model.Suspended }
func hasStandby(d *draw) bool  { return d.ct[StandbyReady] == model.Yes && notSuspended(d) }
func overlaps(d *draw) bool    { return !d.Alone }

// emptierProject mostly returns a project that has space for a container.
func (d *draw) emptierProject() string {
	project := d.pick(Projects()...)
	if !d.fits(project, 1, 1) && d.chance(0.8) {
		return d.pick(without(Projects(), project)...)
	}
	return project
}

func drawCreate(d *draw) bool {
	project := d.emptierProject()
	d.flag("project", project)
	if name := d.newName(project); d.chance(0.5) {
		d.add(name)
	} else {
		d.flag("name", name)
	}
	d.flag("template", d.template(project))
	d.drawSize(project)
	if d.Docker {
		d.flag("feature", "nesting")
		d.maybe(0.3, "ha")
	} else {
		d.drawSettings(0.1, nil, func(s setting) bool { return !s.onlySet })
	}

	count := d.drawCount(0.07, project)
	for _, path := range model.Paths() {
		if count == 1 && d.chance(0.35) {
			d.drawVolume(project, path)
		}
	}
	if d.chance(0.15) {
		d.drawDirectory()
	}
	if !lacksNetwork(d) {
		d.mayFail(d.maybe(0.25, "nic-add", "eth1,network="+extraNetwork)) // the project may have lost its grant
	}
	d.mayFail(rulesOutHA(d.value("bind")) && d.Has("ha"))
	d.maybe(0.3, "publish", "auto:80")
	d.maybe(0.05, "wait-for-capacity")
	if d.Has("wait-for-capacity") && (len(cordoned(d.World)) > 0 || !d.MustSucceed || !hasExtraPool(d)) {
		return false // the container could wait for ever
	}
	if d.Name == "run" {
		d.maybe(0.1, "wait")
	}
	d.mayFail(!d.fits(project, count, count))
	d.needsHosts()
	return true
}

// drawSize adds the size and the place of a new container.
func (d *draw) drawSize(project string) {
	ram, cpus, disk := "32M", "0.5", "64M"
	if d.Docker {
		ram, cpus, disk = "512M", "1", "256M"
	}
	if d.World.Get(model.Project, project)["disk"] == "0" && d.chance(0.25) {
		disk = "0"
	}
	d.flag("ram", ram)
	d.flag("cpus", cpus)
	d.flag("disk", disk)
	d.maybe(0.7, "storage", pools()...)
	d.maybe(0.3, "host", d.hosts()...)
}

func (d *draw) template(project string) string {
	own := d.World.Where(model.Template, func(t model.Facts) bool { return t["project"] == project })
	if len(own) == 0 || d.chance(0.6) {
		return BaseTemplate
	}
	_, name := splitName(d.pick(own...))
	return name
}

// templateFacts returns the template that a name means in a project, or nil.
func templateFacts(w model.World, project, name string) model.Facts {
	if own := w.Get(model.Template, project+"/"+name); own != nil {
		return own
	}
	return w.Get(model.Template, "default/"+name)
}

// newNames returns the names of the containers that a command makes.
func (c *change) newNames(name string) (names []string) {
	count, _ := strconv.Atoi(c.value("count"))
	for i := range count {
		names = append(names, fmt.Sprintf("%s-%d", name, i+1))
	}
	if count == 0 {
		return []string{name}
	}
	return names
}

// bear adds a stopped container with a copy of the facts, under the CTID that the observation shows. It returns nil if
// the name is taken, or the observation has no such container.
func (c *change) bear(project, name string, facts model.Facts) (id string, ct model.Facts) {
	ids := c.seen.Where(model.Container, func(ct model.Facts) bool {
		return ct["project"] == project && ct["name"] == name
	})
	// Of two new containers with one name, the earlier one is in the trash.
	trashed := func(id string) string { return c.seen.Get(model.Container, id)[model.Trashed] }
	slices.SortStableFunc(ids, func(a, b string) int { return strings.Compare(trashed(b), trashed(a)) })
	i := slices.IndexFunc(ids, func(id string) bool { return c.world.Get(model.Container, id) == nil })
	if i < 0 || c.world.Named(model.Container, project, name) != "" {
		return "", nil
	}
	ct = model.Facts{}
	maps.Copy(ct, facts)
	ct["project"] = project
	ct["name"] = name
	ct[model.Trashed] = model.No
	ct[hostMount] = ""
	ct[takesVolumes] = model.No
	ct.Forget(model.Owner, model.Asleep, featuresPending, "ip", "mac", "nic-add")
	ct.Stop()
	if c.Has("host") {
		ct[model.Owner] = c.value("host")
	}
	c.world.Put(model.Container, ids[i], ct)
	return ids[i], ct
}

func create(c *change) bool {
	project := c.value("project")
	template := templateFacts(c.world, project, c.value("template"))
	if template == nil {
		return false
	}
	for _, name := range c.newNames(c.arg(0) + c.value("name")) {
		_, ct := c.bear(project, name, model.Facts{"hostname": name, "env": "", "bind": ""})
		if ct == nil {
			return false
		}
		ct.Take(template, model.Digest)
		ct.Take(c.world.Get(model.Image, template[model.Digest]), model.Files, model.Note)
		for _, path := range model.Paths() {
			ct[model.Mount+path] = ""
		}
		if !c.applySettings(ct) {
			return false
		}
		if c.Name == "run" {
			ct.Boot()
		}
	}
	return true
}

func drawImport(d *draw) bool {
	project := d.emptierProject()
	d.add(d.Work + "/root")
	d.flag("project", project)
	d.flag("name", d.newName(project))
	d.drawSize(project)
	d.drawSettings(0.1, nil, func(s setting) bool { return s.imported })
	d.maybe(0.7, "start")
	d.mayFail(!d.fits(project, 1, 1))
	d.needsHosts()
	return true
}

func importRoot(c *change) bool {
	_, ct := c.bear(c.value("project"), c.value("name"), model.Facts{model.Files: model.Empty, "env": ""})
	if ct == nil || !c.applySettings(ct) {
		return false
	}
	for _, path := range model.Paths() {
		ct[model.Mount+path] = ""
	}
	if c.Has("start") {
		ct.Boot()
	}
	return true
}

func drawStart(d *draw) bool {
	d.maybe(0.1, "wait")
	return true
}

func start(c *change) { startContainer(c.ct) }

func startContainer(ct model.Facts) {
	if ct[model.State] == model.Stopped {
		boot(ct)
	}
	ct[model.State] = model.Up
}

func boot(ct model.Facts) {
	ct.Boot()
	ct.Forget(featuresPending)
	if ct[hostMount] == "/" {
		ct[hostMount] = ""
	}
}

func drawStop(d *draw) bool {
	if !d.maybe(0.25, "force") {
		d.maybe(0.25, "grace", "100ms")
	}
	return true
}

func stop(c *change) {
	wasStopped := c.ct[model.State] == model.Stopped
	c.ct.Stop()
	switch {
	case c.ct["rm"] != "true":
	case wasStopped:
		c.ct.Forget(model.Trashed, "publish", "expires", takesVolumes)
	default:
		endByItself(c.ct)
	}
}

func drawRestart(d *draw) bool {
	d.maybe(0.8, "grace", "100ms")
	return true
}

func restart(c *change) { boot(c.ct) }

func drawForce(d *draw) bool {
	d.maybe(0.15, "force")
	return true
}

func suspend(c *change) bool {
	if c.ct[model.State] == model.Stopped {
		return false
	}
	c.ct[model.State] = model.Suspended
	return true
}

func sleep(c *change) bool {
	if c.ct[model.State] == model.Stopped {
		return false
	}
	c.ct[model.State] = model.Up
	if c.ct["wake-every"] == "never" {
		c.ct[model.Asleep] = model.Yes
	}
	return true
}

func drawDestroy(d *draw) bool {
	d.maybe(0.8, "force")
	d.maybe(0.5, "now")
	d.maybe(0.3, "volumes")
	return true
}

// Facts that say which volumes end with a container.
const (
	takesVolumes = "takes volumes" // of a container: model.Yes or model.No
	madeFor      = "made for"      // of a volume: the CTID of a clone, or empty if it belongs to no copy
)

// endByItself is the end of a container with --rm or --expires.
func endByItself(ct model.Facts) {
	ct.Trash()
	ct[takesVolumes] = model.Yes
}

func destroy(c *change) {
	c.ct.Trash()
	if c.Has("volumes") || c.ct["rm"] == "true" {
		c.ct[takesVolumes] = model.Yes
	}
	if c.Has("now") {
		c.purge(c.id)
	}
}

// purge deletes a container, and the volumes that end with it. The observation decides where the model cannot.
func (c *change) purge(id string) {
	ct := c.world.Get(model.Container, id)
	c.world.Destroy(id)
	for _, path := range model.Paths() {
		source, _ := model.Source(ct[model.Mount+path])
		owner, known := c.world.Get(model.Volume, source)[madeFor]
		if ct[takesVolumes] == model.No || known && owner != id || len(users(c.world, source)) > 0 {
			continue
		}
		if known && ct[takesVolumes] == model.Yes || c.seen.Get(model.Volume, source) == nil {
			c.world.Delete(model.Volume, source)
		}
	}
}

func drawUndelete(d *draw) bool {
	project := d.ct["project"]
	if d.World.Named(model.Container, project, d.ct["name"]) != "" || d.chance(0.3) {
		d.flag("name", d.newName(project))
	}
	d.mayFail(!d.fits(project, 1, 0))
	return true
}

func undelete(c *change) bool {
	if c.ct[model.Trashed] == model.No {
		return false
	}
	c.ct[model.Trashed] = model.No
	c.ct["expires"] = "never"
	c.ct[takesVolumes] = model.No
	c.ct.Forget("publish")
	if c.Has("name") {
		c.ct["name"] = c.value("name")
	}
	return true
}

func trashed(w model.World) []string {
	return w.Where(model.Container, func(ct model.Facts) bool { return ct[model.Trashed] == model.Yes })
}

func drawEmptyTrash(d *draw) bool {
	ct := d.pick(trashed(d.World)...)
	if !d.Alone || d.chance(0.7) {
		d.add(ct)
	}
	for _, id := range trashed(d.World) {
		d.mayFail(!d.World.Get(model.Container, id).Is(hostMount, ""))
	}
	return ct != ""
}

func emptyTrash(c *change) {
	for _, ct := range trashed(c.world) {
		wasReached := c.Outcome == Done || c.seen.Get(model.Container, ct) == nil // it deletes one after the other
		if len(c.Args) == 0 && wasReached || slices.Contains(c.Args, ct) {
			c.purge(ct)
		}
	}
}

func drawMigrate(d *draw) bool {
	d.needsHosts()
	movesDisks := d.maybe(0.35, "storage", without(pools(), storageOf(d.ct))...)
	if d.chance(0.7) {
		d.add(d.otherHost())
	}
	switch {
	case movesDisks && len(d.Args) == 1:
		d.mayFail(d.maybe(0.2, "max-downtime", "1ms", "1m"))
	case d.maybe(0.3, "mode", "live", "near-live", "offline", "auto", "post-copy"):
		d.mayFail(d.value("mode") == "post-copy" || !isUp(d)) // post-copy needs a sysctl
	case d.maybe(0.05, "offline"):
	case d.maybe(0.1, "max-downtime", "1ms", "1m"):
		d.mayFail(true)
	}
	d.maybe(0.05, "force")
	return true
}

func storageOf(ct model.Facts) string {
	if ct["storage"] == "" {
		return "local"
	}
	return ct["storage"]
}

func migrate(c *change) {
	mode := c.value("mode")
	restarts := c.Has("offline") || mode == "offline" || mode == "near-live"
	stayed := c.seen.Get(model.Container, c.id)[model.Owner] == c.ct[model.Owner]
	failed := c.Outcome == Unknown && restarts && stayed && c.alone
	if failed {
		// A migration that fails after its shutdown boots the container on the source.
		if c.ct[model.State] == model.Up {
			c.ct.MayHaveBooted()
		}
		return
	}

	host := c.arg(1)
	if c.Has("selector") || c.Has("all") {
		host = c.arg(0)
	}
	switch {
	case host != "":
		c.ct[model.Owner] = host
	case c.Has("storage"):
	case c.alone:
		c.ct[model.Owner] = model.Without(c.ct[model.Owner])
	default:
		c.ct.Forget(model.Owner)
	}

	if c.Has("storage") {
		c.ct["storage"] = c.value("storage")
		for _, path := range model.Paths() {
			source, _ := model.Source(c.ct[model.Mount+path])
			c.world.Get(model.Volume, source).Forget("storage")
		}
	}

	surelyAwake := c.alone && c.ct[Sleeping] == model.No && c.ct["sleep-after"] == "never"
	switch {
	case c.ct[model.State] != model.Up:
	case restarts && surelyAwake:
		boot(c.ct)
	case restarts, mode == "auto":
		c.ct.MayHaveBooted()
	}
}

func failOver(c *change) {
	if c.alone {
		c.ct[model.Owner] = model.Without(c.ct[model.Owner])
	} else {
		c.ct.Forget(model.Owner)
	}
	if c.ct[model.Shared] == model.Yes {
		if c.ct[model.State] == model.Up {
			c.ct.MayHaveBooted() // a sleeping container keeps its saved memory
		}
		return
	}

	c.world.DeleteSnapshots(c.id)
	c.ct.Reboot()
}

func drawStopOperation(d *draw) bool {
	d.maybe(0.5, "now")
	return true
}
