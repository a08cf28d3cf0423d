package commands

import "github.com/vzcluster/vzcluster/agent/e2e/walk/model"

// ReadContainer returns the commands that let the guest show the files and the memory of a container and of each of its
// snapshots. The last one destroys it.
func ReadContainer(w model.World, id string) (list []Command) {
	ct := w.Get(model.Container, id)
	switch mount := ct[hostMount]; mount {
	case "":
	case "/":
		list = append(list, On(id, "umount"))
	default:
		list = append(list, withArg(On(id, "snapshot umount"), mount))
	}
	if ct[model.Trashed] == model.Yes {
		list = append(list, On(id, "undelete", "name=reader"))
	}
	if ct["disabled"] == "true" {
		list = append(list, On(id, "set", "disabled=false"))
	}
	list = append(list, On(id, "start"))

	for _, name := range w.Snapshots(id) {
		c := withArg(On(id, "snapshot switch", "yes"), name)
		c.MustSucceed = sameMounts(w.Get(model.Snapshot, id+"/"+name), ct) && ordinary(w, ct)
		list = append(list, c)
	}
	return append(list, On(id, "destroy", "yes", "force", "now"))
}

func withArg(c Command, arg string) Command {
	c.Args = append(c.Args, arg)
	return c
}

// ReadBackups returns a command for each backup and archive that restores it as the container "reader".
func ReadBackups(w model.World) (list []Command) {
	add := func(kind model.Kind, name string, flags ...string) {
		for _, id := range w.IDs(kind) {
			saved := w.Get(kind, id)
			if saved["project"] == "" {
				continue
			}
			c := Global(name, id)
			c.Flags = append(c.Flags, "project="+saved["project"], "name=reader", "start=true")
			c.Flags = append(c.Flags, flags...)
			c.MustSucceed = saved["disabled"] == "false" && saved["nic-add"] == "" && !isTiedByDirectory(saved)
			list = append(list, c)
		}
	}
	add(model.Backup, "backup restore")
	add(model.Archive, "backup import", "trust")
	return list
}
