package importer

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/rootfs/guest"
	"github.com/vzcluster/vzcluster/runtime/sys/fstab"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const hostnameFile = "etc/hostname"

// server holds what the files of a physical or virtual machine say about it.
type server struct {
	texts  map[string]string // of the files that it wants, by name
	filled map[string]bool   // the directories that have entries
}

// wants reports whether the text of a file is needed.
func (sv *server) wants(name string) bool {
	const maxTexts = 64
	if isInterfacesFile(name) {
		return len(sv.texts) < maxTexts
	}
	return name == fstab.File || name == hostnameFile || name == guest.OwnNetwork
}

func isInterfacesFile(name string) bool {
	return name == guest.InterfacesFile || path.Dir(name) == guest.InterfacesFile+".d"
}

// noteInterfaces says which interfaces and commands the container does not start.
func (sv *server) noteInterfaces(s *settings) {
	if _, keepsThem := sv.texts[guest.OwnNetwork]; keepsThem {
		return
	}
	var texts []string
	for _, name := range slices.Sorted(maps.Keys(sv.texts)) {
		if isInterfacesFile(name) {
			texts = append(texts, sv.texts[name])
		}
	}
	names, commands := guest.DisabledInterfaces(texts)
	listed := ""
	if len(names) > 0 {
		listed = " (" + strings.Join(names, ", ") + ")"
	}
	s.notef("the old network interfaces%s are turned off, because the host configures eth0", listed)
	for _, command := range commands {
		s.notef("%q no longer runs; if it is needed, as for firewall rules, move it to 'iface lo' in /%s",
			command, guest.InterfacesFile)
	}
}

// mounts returns the entries of its fstab that a container cannot mount.
func (sv *server) mounts() (all []fstab.Entry) {
	for line := range strings.Lines(sv.texts[fstab.File]) {
		if e, ok := fstab.ParseLine(line); ok && e.NeedsHost() {
			all = append(all, e)
		}
	}
	return all
}

// hasRootDisk reports whether the files are those of a machine, and not of a container.
func (sv *server) hasRootDisk() bool {
	return slices.ContainsFunc(sv.mounts(), func(e fstab.Entry) bool { return e.Path == "/" })
}

// readServer returns the settings of a machine, with notes about the file systems that its archive lacks.
func readServer(d *dump) *settings {
	s := newSettings()
	s.nics = []nic{{}}
	if hostname := strings.TrimSpace(d.server.texts[hostnameFile]); hostname != "" {
		s.try("/"+hostnameFile, hostname, func() error { return s.setHostname(hostname) })
	}
	for _, e := range d.server.mounts() {
		dir, absolute := strings.CutPrefix(e.Path, "/")
		_, forBooting := template.Below("boot", dir)
		holdsData := absolute && dir != "" && e.Type != "swap" && !forBooting && !slices.Contains(e.Options, "noauto")
		if holdsData && !d.server.filled[d.resolve(dir)] {
			s.unmapped(e.Path+" ("+e.Source+" in /etc/fstab)", "the archive has no files of it; "+
				"add them, or mount it on the hosts and use 'vzcluster set --bind'")
		}
	}
	d.server.noteInterfaces(s)
	return s
}
