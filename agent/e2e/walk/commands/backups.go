package commands

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// origin is the fact of a backup that has the CTID of its container.
const origin = "origin"

func backupRows() []row {
	return []row{
		{"backup create", 4, ofContainer | selects, hasFewBackups, drawBackup, always(backUp)},
		{"backup export", 2, ofContainer, nil, drawExport, always(export)},
		{"backup restore", 7, confirms, nil, drawRestore, restore},
		{"backup import", 3, 0, nil, drawImportArchive, importArchive},
		{"backup rm", 1, confirms, nil, drawRemoveBackup, always(removeBackup)},
		{"backup verify", 0.2, 0, nil, drawVerify, nil},
	}
}

func hasFewBackups(d *draw) bool { return len(d.World.IDs(model.Backup)) < 4 }

func drawBackup(d *draw) bool {
	d.flag("output", "json")
	d.maybe(0.2, "target", "walk")
	return true
}

// BackupID returns the ID of the backup that a command has made, or "" if its output names no single one.
func (r Result) BackupID() string {
	var operation struct{ Backup struct{ ID string } }
	if r.Name != "backup create" || len(r.Args) != 1 || json.Unmarshal([]byte(r.Stdout), &operation) != nil {
		return ""
	}
	return operation.Backup.ID
}

func backUp(c *change) {
	if id := c.BackupID(); id != "" {
		c.save(model.Backup, id)
	}
}

func (c *change) save(kind model.Kind, id string) {
	facts := c.world.Copy(c.id)
	facts[origin] = c.id
	c.world.Put(kind, id, facts)
}

func drawExport(d *draw) bool {
	d.add(d.Work + "/" + d.pick("one", "two") + ".vzbackup")
	return true
}

func export(c *change) { c.save(model.Archive, c.arg(1)) }

// saved adds a backup or an archive as the argument, mostly one of the container. It returns nil if there is none.
func (d *draw) saved(kind model.Kind) model.Facts {
	ids := d.World.Where(kind, func(saved model.Facts) bool { return saved[origin] == d.Container })
	if len(ids) == 0 || d.chance(0.2) {
		ids = d.World.Where(kind, func(saved model.Facts) bool { return saved["name"] != "" && saved["project"] != "" })
	}
	d.add(d.pick(ids...))
	return d.World.Get(kind, d.arg(0))
}

// wasRestored is model.Yes for a container that comes from a backup.
const wasRestored = "was restored"

func drawRestore(d *draw) bool {
	backup := d.saved(model.Backup)
	if backup == nil {
		return false
	}
	d.maybe(0.1, "target", "walk")
	if !d.maybe(0.4, "path", "/note") {
		return d.drawPlace(backup)
	}

	id := backup[origin]
	namesake := d.World.Named(model.Container, backup["project"], backup["name"])
	if namesake != id && d.World.Get(model.Container, namesake)[wasRestored] == model.Yes {
		return false // it gets the files if it continues the same container, which the model does not know
	}
	if d.ct != nil && d.maybe(0.25, "to", d.Container+":/") {
		id = d.Container
	}
	ct := d.World.Get(model.Container, id)
	if ct[model.Trashed] != model.No {
		return false // the container that has taken its place, if any, is not in the model
	}
	d.Targets = []string{id}
	d.mayFail(!ordinary(d.World, ct) || ct[model.State] == model.Suspended || ct["project"] != backup["project"])
	d.mayFail(backup[model.Note] == model.Empty)
	return true
}

func drawImportArchive(d *draw) bool {
	archive := d.saved(model.Archive)
	if archive == nil {
		return false
	}
	d.mayFail(!d.maybe(0.8, "trust"))
	return d.drawPlace(archive)
}

// drawPlace adds the flags that say where a container is restored.
func (d *draw) drawPlace(saved model.Facts) bool {
	project := saved["project"]
	d.flag("project", project)
	if !d.maybe(0.5, "name", d.newName(project)) {
		d.flag("replace", "")
		if replaced := d.World.Named(model.Container, project, saved["name"]); replaced != "" {
			d.mayFail(!ordinary(d.World, d.World.Get(model.Container, replaced)))
		}
	}
	d.flag("start", d.pick("true", "true", "true", "false"))
	d.maybe(0.2, "storage", pools()...)
	d.maybe(0.1, "no-scripts")
	d.mayFail(d.maybe(0.2, "host", d.hosts()...) && d.Has("replace"))
	d.mayFail(d.maybe(0.1, "ip", "10.77.9.1", "10.77.9.2"))
	for _, path := range model.Paths() {
		source, writes := model.Source(saved[model.Mount+path])
		if source != "" && !d.maybe(0.15, "unbind", path) {
			d.mayFail(!writes)
		}
	}
	d.mayFail(saved["pin"] != "none" || saved["disabled"] != "false" || saved["nic-add"] != "")
	d.mayFail(isTiedByDirectory(saved))
	d.mayFail(!d.fits(project, 1, 1))
	d.needsHosts()
	return true
}

func restore(c *change) bool {
	backup := c.world.Get(model.Backup, c.arg(0))
	switch {
	case backup == nil:
		return false
	case !c.Has("path"):
		return c.restoreContainer(backup)
	case c.ct == nil:
		return false
	}
	ct := c.ct
	if ct[model.Trashed] == model.Yes && !c.Has("to") { // a restore in place has just replaced it
		ct = c.world.Get(model.Container, c.world.Named(model.Container, backup["project"], backup["name"]))
	}
	if ct == nil {
		return false
	}
	ct.Take(backup, model.Note)
	return true
}

func importArchive(c *change) bool {
	archive := c.world.Get(model.Archive, c.arg(0))
	return archive != nil && c.restoreContainer(archive)
}

func (c *change) restoreContainer(saved model.Facts) bool {
	project := c.value("project")
	name := cmp.Or(c.value("name"), saved["name"])
	if replaced := c.world.Named(model.Container, project, name); replaced != "" {
		c.replace(replaced)
	}
	for _, id := range c.world.IDs(model.Container) { // the original may be in the trash already
		ct := c.world.Get(model.Container, id)
		isNamesake := ct["project"] == project && ct["name"] == name
		if isNamesake && ct[model.Trashed] != model.No {
			c.replace(id)
		}
	}

	id, ct := c.bear(project, name, saved)
	if ct == nil {
		return false
	}
	ct.Forget(origin, "publish", "template", "storage", "net-out")
	// A copy beside its original neither starts nor ends by itself. The model does not know if the original exists.
	beside := model.Facts{
		"expires": "never", "rm": "false", "onboot": "as-before", "allow-source": "", "filter-off": "",
	}
	ct.Forget(slices.Collect(maps.Keys(beside))...)
	if name != saved["name"] {
		maps.Copy(ct, beside)
		ct.Forget("hostname")
	}
	if c.Has("no-scripts") {
		ct["scripts"] = ""
	}
	c.copyVolumes(id, saved)
	c.restoreTemplate(id)
	c.applySettings(ct)
	if c.Has("ip") {
		ct["ip"] = model.With(c.value("ip"))
	}
	ct.Forget("disabled") // it also gets that from the container that it replaces
	isHeld := c.world.Get(model.Project, project)[model.Suspended] == model.Yes
	if c.value("start") == "true" && !isHeld && c.seen.Get(model.Container, id)["disabled"] != "true" {
		ct.Boot()
	}
	ct[wasRestored] = model.Yes
	return true
}

// restoreTemplate allows the template of a restored container to exist again.
func (c *change) restoreTemplate(ct string) {
	digest := c.seen.Get(model.Container, ct)[model.Digest]
	for _, id := range c.seen.Where(model.Template, func(t model.Facts) bool { return t[model.Digest] == digest }) {
		if c.world.Get(model.Template, id) == nil {
			c.world.Put(model.Template, id, model.Facts{model.Digest: digest})
		}
	}
}

// replace moves a container to the trash. It is deleted instead if its project may have no disk space for both.
func (c *change) replace(id string) {
	ct := c.world.Get(model.Container, id)
	free, _ := strconv.Atoi(c.world.Get(model.Project, ct["project"])[FreeDisk])
	mayBeFull := free < 2*mostDisk || c.world.Get(model.Project, ct["project"])[Restricted] == model.Yes
	deleted := mayBeFull && c.seen.Get(model.Container, id) == nil
	ct.Trash()
	if ct["rm"] == "true" {
		ct[takesVolumes] = model.Yes
	}
	ct.Forget("ip", "mac", "nic-add", "allow-source", "filter-off")
	if deleted {
		c.world.Destroy(id)
	}
	for _, path := range model.Paths() {
		source, _ := model.Source(ct[model.Mount+path])
		c.world.Get(model.Volume, source).Forget("name")
		if deleted && c.seen.Get(model.Volume, source) == nil {
			c.world.Delete(model.Volume, source)
		}
	}
}

func drawRemoveBackup(d *draw) bool {
	d.maybe(0.2, "target", "walk")
	return d.saved(model.Backup) != nil
}

func removeBackup(c *change) { c.world.Delete(model.Backup, c.arg(0)) }

func drawVerify(d *draw) bool {
	d.maybe(0.2, "target", "walk")
	d.maybe(0.5, "quick")
	return true
}
