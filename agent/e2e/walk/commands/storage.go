package commands

import (
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// VolumeHost is the fact of a volume that names the host with its data, if any.
const VolumeHost = model.Hint + "host"

func storageRows() []row {
	return []row{
		{"volume create", 3, 0, lacksVolumes, drawCreateVolume, createVolume},
		{"volume resize", 1.5, 0, nil, drawResizeVolume, resizeVolume},
		{"volume rm", 2, confirms, hasSpareVolumes, drawRemoveVolume, removeVolume},
		{"template import", 0.3, 0, nil, drawImportTemplate, importTemplate},
		{"template rm", 0.7, 0, nil, drawRemoveTemplate, always(removeTemplate)},
		{"template gc", 0.4, 0, nil, drawCollect, nil},
		{"storage create", 3, stepwise, lacksExtraPool, drawCreatePool, always(createPool)},
		{"storage rm", 0.7, 0, nil, drawRemovePool, removePool},
		{"orphan adopt", 1, 0, nil, drawAdopt, (*change).adoptNew},
		{"orphan rm", 1, confirms, nil, drawOrphan, nil},
	}
}

func lacksVolumes(d *draw) bool {
	return len(d.unusedVolumes("a")) == 0 || len(d.unusedVolumes("b")) == 0
}

func hasSpareVolumes(d *draw) bool { return len(d.unusedVolumes("a"))+len(d.unusedVolumes("b")) > 3 }

func drawCreateVolume(d *draw) bool {
	project := d.pick(Projects()...)
	name := d.pick("data", "logs", "cache", "spool")
	d.add(project + "/" + name)
	d.flag("size", "32M")
	d.maybe(0.7, "storage", pools()...)
	d.mayFail(d.maybe(0.15, "many"))
	d.mayFail(d.World.Named(model.Volume, project, name) != "" || !d.fits(project, 0, 1))
	d.needsHosts()
	return true
}

// volume returns the source of the volume that the first argument names, or "".
func (c *change) volume() string {
	project, name := splitName(c.arg(0))
	return c.world.Named(model.Volume, project, name)
}

func createVolume(c *change) bool {
	project, name := splitName(c.arg(0))
	source := c.seen.Named(model.Volume, project, name)
	if c.volume() != "" || source == "" {
		return false
	}
	volume := model.Facts{"project": project, "name": name, "size": c.value("size"), model.Files: model.Empty}
	volume[madeFor] = ""
	if c.Has("storage") {
		volume["storage"] = c.value("storage")
	}
	c.world.Put(model.Volume, source, volume)
	return true
}

func drawResizeVolume(d *draw) bool {
	volume := d.World.Get(model.Volume, d.pick(d.World.IDs(model.Volume)...))
	d.add(FullName(volume), d.pick("24M", "32M", "48M"))
	d.mayFail(!d.fits(volume["project"], 0, 1))
	d.mayFail(d.arg(1) < volume["size"]) // a quota forbids it once the volume has data; all sizes have two digits
	return volume != nil
}

func resizeVolume(c *change) bool {
	if c.volume() == "" {
		return false
	}
	c.world.Get(model.Volume, c.volume())["size"] = c.arg(1)
	return true
}

func drawRemoveVolume(d *draw) bool {
	volumes := d.unusedVolumes(d.pick(Projects()...))
	if d.chance(0.2) {
		volumes = d.World.IDs(model.Volume)
		d.mayFail(true)
	}
	d.add(FullName(d.World.Get(model.Volume, d.pick(volumes...))))
	return len(volumes) > 0
}

// removeVolume is impossible while a container has the volume, also if only its processes still do.
func removeVolume(c *change) bool {
	source := c.volume()
	c.world.Delete(model.Volume, source)
	return source != "" && len(users(c.world, source)) == 0
}

func drawImportTemplate(d *draw) bool {
	d.add(d.pick("t1", "t2"), d.Work+"/root")
	d.flag("project", d.pick(Projects()...))
	d.mayFail(!d.fits(d.value("project"), 0, 1))
	return true
}

func importTemplate(c *change) bool {
	return c.putTemplate(model.Facts{model.Files: model.Empty, model.Note: model.Empty})
}

func drawRemoveTemplate(d *draw) bool {
	d.add(d.pick(without(d.World.IDs(model.Template), "default/"+BaseTemplate)...))
	d.mayFail(true) // a container, a snapshot or the trash may use it
	return d.arg(0) != ""
}

func removeTemplate(c *change) { c.world.Delete(model.Template, c.arg(0)) }

func drawCollect(d *draw) bool {
	d.flag("older", "0s")
	return true
}

func lacksExtraPool(d *draw) bool { return !hasExtraPool(d) }

func drawCreatePool(d *draw) bool {
	d.add(ExtraPool)
	d.flag("dir", ExtraPoolDir)
	d.mayFail(d.maybe(0.2, "host", d.hosts()...))
	return true
}

func createPool(c *change) {
	c.world.Put(model.Pool, ExtraPool, model.Facts{"hosts": model.With(c.value("host"))})
}

func drawRemovePool(d *draw) bool {
	d.add(ExtraPool)
	d.maybe(0.4, "host", d.hosts()...)
	d.maybe(0.5, "force")
	d.mayFail(true) // it may have disks
	return d.World.Get(model.Pool, ExtraPool) != nil
}

func removePool(c *change) bool {
	c.world.Delete(model.Pool, ExtraPool)
	if c.Has("host") && c.seen.Get(model.Pool, ExtraPool) != nil {
		c.world.Put(model.Pool, ExtraPool, model.Facts{"hosts": model.Without(c.value("host"))})
	}
	inPool := c.world.Where(model.Container, func(ct model.Facts) bool {
		onHost := !c.Has("host") || ct[model.Owner] == c.value("host")
		return onHost && ct["storage"] == ExtraPool
	})
	return len(inPool) == 0
}

func drawOrphan(d *draw) bool {
	d.add(d.pick(d.World.IDs(model.Orphan)...))
	d.mayFail(true) // the cluster deletes an old copy that it no longer needs
	return d.arg(0) != ""
}

func drawAdopt(d *draw) bool {
	d.maybe(0.8, "name", "found")
	d.maybe(0.2, "id", "900")
	d.maybe(0.2, "unbind", model.Paths()...)
	d.maybe(0.2, "discard-memory")
	return drawOrphan(d)
}
