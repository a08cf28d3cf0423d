package commands

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

func copyRows() []row {
	const replaces = ofContainer | selects | waits | confirms | overtaken // in the boot that follows
	return []row{
		{"snapshot create", 7, ofContainer | selects | waits, hasFewSnapshots, drawSnapshot, takeSnapshot},
		{"snapshot switch", 8, replaces, nil, drawSwitch, switchSnapshot},
		{"snapshot delete", 3, ofContainer | confirms, nil, drawSnapshotName, deleteSnapshot},
		{"clone", 9, ofContainer | waits | overtaken, canGrow, drawClone, clone},
		{"reinstall", 2, replaces, notSuspended, drawReinstall, reinstall},
		{"template create", 1.5, ofContainer | byDraw, nil, drawTemplate, createTemplate},
	}
}

func hasFewSnapshots(d *draw) bool { return len(d.World.Snapshots(d.Container)) < 2 }
func canGrow(d *draw) bool         { return d.fits(d.ct["project"], 1, 1) }

func drawSnapshot(d *draw) bool {
	names := []string{"s1", "s2.new", "layer.img"} // they become directories beside the files of the agent
	for _, name := range d.World.Snapshots(d.Container) {
		names = without(names, name)
	}
	d.add(cmp.Or(d.pick(names...), "s1"))
	if !isStopped(d) {
		d.maybe(0.5, "memory")
	}
	d.limitFreeze()
	d.maybe(0.1, "description", "text")
	d.mayFail(!d.fits(d.ct["project"], 0, 1))
	return true
}

// limitFreeze sometimes gives a copy with memory a downtime limit. The one in the middle may end a freeze.
func (d *draw) limitFreeze() {
	if d.Has("memory") && d.maybe(0.3, "max-downtime", "1ms", "100ms", "1m") {
		d.mayFail(d.value("max-downtime") != "1m")
	}
}

func takeSnapshot(c *change) bool {
	id := c.id + "/" + c.Args[len(c.Args)-1]
	if c.world.Get(model.Snapshot, id) != nil {
		return false
	}
	facts := c.world.Copy(c.id)
	facts[HasMemory] = model.No
	if c.Has("memory") {
		facts[HasMemory] = model.Yes
	}
	c.world.Put(model.Snapshot, id, facts)
	return true
}

func drawSnapshotName(d *draw) bool {
	name, _ := d.snapshot()
	d.add(name)
	return name != ""
}

func drawSwitch(d *draw) bool {
	name, snapshot := d.snapshot()
	d.add(name)
	if snapshot[HasMemory] == model.Yes {
		d.maybe(0.2, "discard-memory")
	}
	for _, path := range model.Paths() {
		source, writes := model.Source(snapshot[model.Mount+path])
		if volume := d.World.Get(model.Volume, source); writes && volume != nil {
			d.mayFail(d.maybe(0.15, "skip-volume", volume["name"]))
		}
	}
	d.mayFail(!sameMounts(snapshot, d.ct) || !d.fits(d.ct["project"], 0, 1))
	return name != ""
}

// sameMounts reports whether a container and a copy of it are known to have the same mounts.
func sameMounts(saved, ct model.Facts) bool {
	volumesDiffer := slices.ContainsFunc(model.Paths(), func(path string) bool {
		return !saved.Is(model.Mount+path, ct[model.Mount+path])
	})
	return !volumesDiffer && saved.Is("bind", ct["bind"])
}

// takeFiles gives a container what a snapshot restores, apart from the hostname and the volumes.
func takeFiles(ct, snapshot model.Facts) {
	ct.Take(snapshot, model.Files, model.Note, model.Digest, "template", "env", "disk", "inodes")
	ct.Take(snapshot, "disk-soft", "inodes-soft")
}

func switchSnapshot(c *change) bool {
	snapshot := c.world.Get(model.Snapshot, c.id+"/"+c.Args[len(c.Args)-1])
	if snapshot == nil {
		return false
	}
	takeFiles(c.ct, snapshot)
	c.ct.Take(snapshot, "hostname")
	for _, path := range model.Paths() {
		source, writes := model.Source(snapshot[model.Mount+path])
		volume := c.world.Get(model.Volume, source)
		if writes && volume != nil && !slices.Contains(c.values("skip-volume"), volume["name"]) {
			volume.TakeAs(model.Files, snapshot, model.Content+path)
			volume.TakeAs("size", snapshot, "size "+path)
		}
	}

	if snapshot[HasMemory] == model.Yes && !c.Has("discard-memory") {
		c.ct.Continue(snapshot)
	} else {
		c.ct.Reboot()
	}
	return true
}

func deleteSnapshot(c *change) bool {
	id := c.id + "/" + c.arg(1)
	existed := c.world.Get(model.Snapshot, id) != nil
	c.world.Delete(model.Snapshot, id)
	return existed
}

func drawClone(d *draw) bool {
	project := d.ct["project"]
	hasMemory := !isStopped(d)
	if name, snapshot := d.snapshot(); name != "" && d.maybe(0.4, "snapshot", name) {
		hasMemory = snapshot[HasMemory] == model.Yes
		d.mayFail(!sameMounts(snapshot, d.ct))
	}
	if !hasMemory || !d.maybe(0.4, "memory") {
		d.maybe(0.8, "start")
		if d.maybe(0.15, "to-project", without(Projects(), project)...) {
			project = d.value("to-project")
			d.mayFail(true)
		}
		if path := d.pick(model.Paths()...); d.ct[model.Mount+path] != "" && !d.maybe(0.15, "unbind", path) &&
			d.chance(0.15) {
			d.drawVolume(project, path)
		}
	}

	if name := d.newName(project); d.chance(0.7) {
		d.add(name)
	} else {
		d.flag("name", name)
	}
	count := d.drawCount(0.5, project)
	if count > 1 {
		d.mayFail(d.Has("volume"))
	} else {
		d.maybe(0.1, "hostname", "one", "two")
	}
	d.maybe(0.25, "host", d.hosts()...)
	d.maybe(0.2, "storage", pools()...)
	d.maybe(0.2, "publish", "auto:80")
	d.maybe(0.1, "label", "team=red", "team=blue")
	d.maybe(0.1, "ip", "auto")
	d.limitFreeze()
	d.maybe(0.1, "rm")
	d.maybe(0.1, "expires", "1000h")
	d.mayFail(!d.fits(project, count, count+1))
	d.mayFail(d.Docker && d.Has("memory"))
	d.needsHosts()
	return true
}

func clone(c *change) bool {
	original := c.world.Copy(c.id)
	source := original
	if c.Has("snapshot") {
		source = c.world.Get(model.Snapshot, c.id+"/"+c.value("snapshot"))
	}
	if source == nil || c.arg(1)+c.value("name") == "" {
		return source != nil && c.adoptNew()
	}

	for _, name := range c.newNames(c.arg(1) + c.value("name")) {
		id, ct := c.bear(cmp.Or(c.value("to-project"), c.ct["project"]), name, original)
		if ct == nil {
			return false
		}
		takeFiles(ct, source)
		resetForClone(ct, c.Has("to-project"))
		c.copyVolumes(id, source)
		if !c.applySettings(ct) {
			return false
		}
		ct.Take(original, "max-downtime") // that flag limits the freeze of the original
		if c.Has("start") || c.Has("memory") {
			ct.Boot()
		}
		if c.Has("memory") {
			ct.Take(source, model.Memory, model.BootEnv)
		}
	}
	return true
}

// resetForClone changes the settings that a clone does not take from its original.
func resetForClone(ct model.Facts, otherProject bool) {
	maps.Copy(ct, model.Facts{
		"hostname": ct["name"], "publish": "", "scripts": "", "allow-source": "", "filter-off": "", "ha": "false",
		"expires": "never", "rm": "false",
	})
	ct.Forget("rpo", "max-lag", "template", model.Digest) // its files may have become a template
	if otherProject {
		ct.Forget("storage", "net-out") // the project has its own defaults and maxima
	}
}

// copyVolumes gives a new container the mounts of a copy. Each volume that it writes to must be a new one.
func (c *change) copyVolumes(id string, from model.Facts) {
	ct := c.world.Get(model.Container, id)
	for _, path := range model.Paths() {
		mount := c.seen.Get(model.Container, id)[model.Mount+path]
		source, _ := model.Source(mount)
		_, writes := model.Source(from[model.Mount+path])
		isNew := source != "" && c.world.Get(model.Volume, source) == nil
		switch {
		case isNew:
			volume := model.Facts{}
			if writes || !c.Has("snapshot") {
				volume.TakeAs(model.Files, from, model.Content+path)
			} else {
				volume.TakeAs(model.Files, c.world.Copy(c.id), model.Content+path)
			}
			if c.Name == "clone" {
				volume[madeFor] = id
			}
			c.world.Put(model.Volume, source, volume)
			ct[model.Mount+path] = mount
		case writes && c.Name == "clone":
			ct[model.Mount+path] = "a new volume"
		case from[model.Mount+path] != "" && mount == "" && !c.Has("snapshot"):
			ct[model.Mount+path] = "a volume"
		default:
			ct[model.Mount+path] = mount
		}
	}
}

// adoptNew adds the containers, snapshots and volumes of the observation that the world lacks, without any facts.
func (c *change) adoptNew() bool {
	for key := range c.seen {
		isData := key.Kind == model.Container || key.Kind == model.Snapshot || key.Kind == model.Volume
		if isData && c.world[key] == nil {
			c.world[key] = model.Facts{}
		}
	}
	return true
}

func drawReinstall(d *draw) bool {
	if !d.maybe(0.6, "template", d.template(d.ct["project"])) {
		d.mayFail(d.ct["template"] != BaseTemplate)
	}
	d.maybe(0.4, "keep", "/rec")
	return true
}

func reinstall(c *change) bool {
	former := c.world.Get(model.Image, c.ct[model.Digest])
	c.ct.Forget("template")
	c.ct.Take(c.seen.Get(model.Container, c.id), model.Digest)
	switch {
	case c.Has("template"):
		c.ct.Take(templateFacts(c.world, c.ct["project"], c.value("template")), model.Digest)
	case !c.alone:
		c.ct.Forget(model.Digest)
	}
	image := c.world.Get(model.Image, c.ct[model.Digest])
	c.ct.Take(image, model.Note)

	// Of a kept directory, only the files that the container itself wrote stay.
	formerFiles, known := former[model.Files]
	switch {
	case !c.Has("keep"), known && c.ct.Is(model.Files, formerFiles):
		c.ct.Take(image, model.Files)
	case !known:
		c.ct.Forget(model.Files)
	}
	c.ct.Reboot()
	return true
}

func drawTemplate(d *draw) bool {
	project := d.ct["project"]
	name := d.pick("t1", "t2")
	d.add(name)
	d.flag("project", project)
	d.flag("from", d.Container)
	if snapshot, _ := d.snapshot(); snapshot != "" {
		d.maybe(0.4, "snapshot", snapshot)
	}
	d.mayFail(!d.fits(project, 0, 1) || d.World.Get(model.Template, project+"/"+name) != nil)
	return true
}

func createTemplate(c *change) bool {
	source := c.ct
	if c.Has("snapshot") {
		source = c.world.Get(model.Snapshot, c.id+"/"+c.value("snapshot"))
	}
	return source != nil && c.putTemplate(source)
}

// putTemplate adds the template that the command names, with the files of source.
func (c *change) putTemplate(source model.Facts) bool {
	id := c.value("project") + "/" + c.arg(0)
	template := model.Facts{"project": c.value("project")}
	template.Take(c.seen.Get(model.Template, id), model.Digest)
	c.world.Put(model.Template, id, template)

	image := model.Facts{}
	image.Take(source, model.Files, model.Note)
	if digest, known := template[model.Digest]; known {
		c.world.Put(model.Image, digest, image)
	}
	return true
}
