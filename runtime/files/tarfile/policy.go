package tarfile

import (
	"archive/tar"
	"encoding/binary"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
)

// Destination says where the entries of an archive are written.
type Destination int

const (
	// Files is a template, or a root or a directory as its container sees it.
	Files Destination = iota
	// Volume is a volume that is restored. It may have whiteouts, which the overlays of nested containers create.
	Volume
	// Layer is an upper directory that is restored. Its whiteouts and attributes record deleted and renamed files.
	Layer
)

// Attributes of a directory in the upper layer of an overlay.
const (
	OverlayPrefix = "trusted.overlay."
	OpaqueXattr   = OverlayPrefix + "opaque" // "y": the directory hides that of the template
	// The directory was renamed, and this is its name or path in the template.
	RedirectXattr = OverlayPrefix + "redirect"
)

// Policy decides which device files and extended attributes of an untrusted archive are written, and records what it
// drops. It admits only what a container can create itself. The zero value is ready to use.
type Policy struct {
	losses  map[string]*loss // by description
	devices map[string]bool  // the entries that were dropped
	bytes   int              // of devices
}

// loss counts the files that have lost the same thing.
type loss struct {
	examples []string
	count    int
}

// Bounds for the memory of a Policy.
const (
	maxLosses   = 8
	maxExamples = 3
	maxDevices  = 4 << 20 // bytes of paths
)

// Admit reports whether an entry may be written, and removes the attributes that it may not have from its header. File
// is its path for the user. A hard link to a dropped entry is dropped too.
func (p *Policy) Admit(to Destination, file string, h *tar.Header) bool {
	entry := path.Clean(h.Name)
	admitted := true
	switch {
	case h.Typeflag == tar.TypeChar, h.Typeflag == tar.TypeBlock:
		admitted = p.Device(to, file, h.Typeflag, h.Devmajor, h.Devminor)
	case h.Typeflag == tar.TypeLink && p.Dropped(h.Linkname):
		p.lose(lostDevice, file)
		admitted = false
	}
	if !admitted {
		if p.devices == nil {
			p.devices = map[string]bool{}
		}
		const overhead = 64
		if p.bytes < maxDevices && len(entry) <= maxPath {
			p.bytes += overhead + len(entry)
			p.devices[strings.Clone(entry)] = true
		}
		return false
	}
	delete(p.devices, entry)
	for _, key := range slices.Sorted(maps.Keys(h.PAXRecords)) {
		if name, is := strings.CutPrefix(key,
			XattrRecord); is && !p.Xattr(to, file, h.Typeflag, name, h.PAXRecords[key]) {
			delete(h.PAXRecords, key)
		}
	}
	return true
}

// Dropped reports whether Admit has refused the entry with a name.
func (p *Policy) Dropped(entry string) bool { return p.devices[path.Clean(entry)] }

const lostDevice = "device files were dropped, because only the host creates the devices of a container"

// Device reports whether a device file of the kind tar.TypeChar or tar.TypeBlock may be written. Only a whiteout may.
// Dropping a device that a container gets anyway is not recorded.
func (p *Policy) Device(to Destination, file string, kind byte, major, minor int64) bool {
	whiteout := kind == tar.TypeChar && major == 0 && minor == 0
	if whiteout && to != Files {
		return true
	}
	ofFeature := major == 10 && slices.Contains([]int64{200, 229}, minor) // TUN and FUSE
	provided := StandardDevice(major, minor) || ofFeature
	if kind != tar.TypeChar || !strings.HasPrefix(file, "/dev/") || !provided {
		p.lose(lostDevice, file)
	}
	return false
}

// StandardDevice reports whether a character device is null, zero, full, random, urandom, tty, console or ptmx.
func StandardDevice(major, minor int64) bool {
	switch major {
	case 1:
		return slices.Contains([]int64{3, 5, 7, 8, 9}, minor)
	case 5:
		return 0 <= minor && minor <= 2
	}
	return false
}

// Xattr reports whether a file may have an extended attribute. Kind is the type of its entry, such as tar.TypeDir.
func (p *Policy) Xattr(to Destination, file string, kind byte, name, value string) (allowed bool) {
	switch {
	case strings.HasPrefix(name, "user."):
		allowed = kind == tar.TypeReg || kind == tar.TypeDir || kind == tar.TypeLink // Linux allows no others
	case IsACL(name):
		allowed = true
	case name == CapabilityXattr:
		allowed = validCapability([]byte(value))
	case to == Layer && kind == tar.TypeDir:
		opaque := name == OpaqueXattr && value == "y"
		redirect := name == RedirectXattr && ValidRedirect(value)
		allowed = opaque || redirect
	}
	if !allowed {
		p.lose(fmt.Sprintf("the extended attribute %.100q was dropped, because a container cannot set it", name), file)
	}
	return allowed
}

// validCapability accepts revision 2, and revision 3 if it applies to a user of the container; see capabilities(7). An
// ID beyond the container's range can stand for the host's root.
func validCapability(value []byte) bool {
	const containerIDs = 1 << 16
	revision2 := len(value) == 20 && value[3] == 2
	revision3 := len(value) == 24 && value[3] == 3 && binary.LittleEndian.Uint32(value[20:]) < containerIDs
	return revision2 || revision3
}

// ValidRedirect reports whether a value of RedirectXattr is one name, or a clean absolute path below the root.
func ValidRedirect(value string) bool {
	rest, absolute := strings.CutPrefix(value, "/")
	names := strings.Split(rest, "/")
	if !absolute && len(names) != 1 {
		return false
	}
	return len(value) < maxPath && !slices.ContainsFunc(names, func(name string) bool {
		special := name == "" || name == "." || name == ".."
		return special || len(name) > MaxName || strings.ContainsRune(name, 0)
	})
}

func (p *Policy) lose(what, file string) {
	if p.losses == nil {
		p.losses = map[string]*loss{}
	}
	if p.losses[what] == nil && len(p.losses) >= maxLosses && what != lostDevice {
		what = "further extended attributes were dropped, because a container cannot set them"
	}
	if p.losses[what] == nil {
		p.losses[what] = &loss{}
	}
	l := p.losses[what]
	if l.count++; l.count <= maxExamples {
		l.examples = append(l.examples, fmt.Sprintf("%.200q", file))
	}
}

// Notes describes what was dropped, with one sentence for each kind. The user must get to see them.
func (p *Policy) Notes() (notes []string) {
	for _, what := range slices.Sorted(maps.Keys(p.losses)) {
		l := p.losses[what]
		note := what + ": " + strings.Join(l.examples, ", ")
		if more := l.count - len(l.examples); more > 0 {
			note += fmt.Sprintf(" and %d more", more)
		}
		notes = append(notes, note)
	}
	return notes
}
