package model

import (
	"maps"
	"strings"
)

// Boot gives a container new processes, which have its current mounts and variables.
func (f Facts) Boot() {
	f[State] = Up
	f[Memory] = Empty
	f.TakeAs(BootEnv, f, "env")
	f.Remount()
}

// Remount gives the processes of a container its current mounts, unless it is stopped.
func (f Facts) Remount() {
	if f[State] == Stopped {
		return
	}
	for _, path := range Paths() {
		f.TakeAs(Mounted+path, f, Mount+path)
	}
}

// Stop ends the processes of a container, and discards its saved memory.
func (f Facts) Stop() {
	f[State] = Stopped
	f.Forget(Memory, BootEnv)
	for _, path := range Paths() {
		f[Mounted+path] = ""
	}
}

// Reboot boots a container that is up, and stops any other.
func (f Facts) Reboot() {
	switch f[State] {
	case Up:
		f.Boot()
	case "":
		f.MayHaveBooted()
	default:
		f.Stop()
	}
}

// MayHaveBooted forgets the facts that a boot would change.
func (f Facts) MayHaveBooted() {
	booted := maps.Clone(f)
	booted.Boot()
	for _, name := range processFacts() {
		if value, known := booted[name]; !known || !f.Is(name, value) {
			f.Forget(name)
		}
	}
}

// Continue gives a container the processes of a copy with memory.
func (f Facts) Continue(from Facts) {
	f[State] = Up
	f.Take(from, processFacts()...)
}

func processFacts() []string {
	names := []string{Memory, BootEnv}
	for _, path := range Paths() {
		names = append(names, Mounted+path)
	}
	return names
}

// Trash moves a container to the trash.
func (f Facts) Trash() {
	if f[State] == Up {
		f.Stop()
	}
	f[Trashed] = Yes
	f.Forget("publish", "expires")
}

// MountsPending reports whether the processes of a container may have other mounts than its settings.
func (f Facts) MountsPending() bool {
	if f[State] == Stopped {
		return false
	}
	for _, path := range Paths() {
		if !f.Is(Mounted+path, f[Mount+path]) {
			return true
		}
	}
	return false
}

// Source returns the volume of a mount, and whether the container writes to it.
func Source(mount string) (source string, writes bool) {
	source, readOnly := strings.CutSuffix(mount, ReadOnly)
	return source, source != "" && !readOnly
}

// Copy returns what a snapshot, a clone or a backup takes of a container: its facts, and the content of its volumes.
func (w World) Copy(ct string) Facts {
	facts := maps.Clone(w.Get(Container, ct))
	for _, path := range Paths() {
		source, _ := Source(facts[Mount+path])
		facts.TakeAs(Content+path, w.Get(Volume, source), Files)
		facts.TakeAs("size "+path, w.Get(Volume, source), "size")
	}
	return facts
}

// Snapshots returns the sorted names of a container's snapshots.
func (w World) Snapshots(ct string) (names []string) {
	for _, id := range w.IDs(Snapshot) {
		if name, ok := strings.CutPrefix(id, ct+"/"); ok {
			names = append(names, name)
		}
	}
	return names
}

// DeleteSnapshots removes all snapshots of a container.
func (w World) DeleteSnapshots(ct string) {
	for _, name := range w.Snapshots(ct) {
		w.Delete(Snapshot, ct+"/"+name)
	}
}

// Destroy removes a container for good. Its volumes stay.
func (w World) Destroy(ct string) {
	w.DeleteSnapshots(ct)
	w.Delete(Container, ct)
}

// Named returns the ID of the container outside the trash, or of the volume, that has a name. It is empty if there is
// none.
func (w World) Named(kind Kind, project, name string) string {
	ids := w.Where(kind, func(f Facts) bool {
		return f["project"] == project && f["name"] == name && f[Trashed] != Yes
	})
	if len(ids) == 0 {
		return ""
	}
	return ids[0]
}

// Write records that the guest has written value to its files, its memory and its writable volumes.
func (w World) Write(ct, value string) {
	facts := w.Get(Container, ct)
	facts[Files] = value
	facts[Note] = value
	facts[Memory] = value
	for _, path := range Paths() {
		mount, known := facts[Mounted+path]
		source, writes := Source(mount)
		switch {
		case !known:
			for _, id := range w.IDs(Volume) {
				w.Get(Volume, id).Forget(Files)
			}
		case writes && w.Get(Volume, source) != nil:
			w.Get(Volume, source)[Files] = value
		}
	}
}
