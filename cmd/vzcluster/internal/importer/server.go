package importer

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/fstab"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const hostnameFile = "etc/hostname"

// server holds what the files of a physical or virtual machine say about it.
type server struct {
	texts  map[string]string // of hostnameFile and fstab.File
	filled map[string]bool   // the directories that have entries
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
	return s
}
