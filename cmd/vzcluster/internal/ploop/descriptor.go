package ploop

import (
	"cmp"
	"encoding/xml"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

const (
	descriptorFile = "DiskDescriptor.xml"
	defaultTop     = "5fbaabe3-6958-40ff-92a7-860e329aab41"
	noParent       = "00000000-0000-0000-0000-000000000000"
	maxImages      = 255 // of a disk
)

// descriptor is a DiskDescriptor.xml. Each image holds the changes since its parent. The top image is the current
// state, and all others are snapshots.
type descriptor struct {
	Sectors int64  `xml:"Disk_Parameters>Disk_size"`
	KeyID   string `xml:"Disk_Parameters>Encryption>KeyId"`
	Origin  string `xml:"StorageData>Volume>Parent"`
	Top     string `xml:"Snapshots>TopGUID"`

	Images []struct{ GUID, Type, File string } `xml:"StorageData>Storage>Image"`
	Shots  []struct{ GUID, ParentGUID string } `xml:"Snapshots>Shot"`
}

// layer is an image of a chain.
type layer struct {
	guid string
	file string // a name in the directory of the descriptor
	raw  bool
}

func parseDescriptor(text []byte) (*descriptor, error) {
	d := &descriptor{}
	switch err := xml.Unmarshal(text, d); {
	case err != nil:
		return nil, errDescriptor("%.200v", err)
	case d.KeyID != "":
		return nil, errEncrypted
	case d.Origin != "":
		return nil, fmt.Errorf("the disk is a clone of the ploop volume %.200q, which is not supported; %s",
			d.Origin, byHand)
	case len(d.Images) > maxImages, len(d.Shots) > maxImages:
		return nil, errDescriptor("it has more than %d images", maxImages)
	case d.Sectors <= 0, d.Sectors > maxSectors:
		return nil, errDescriptor("the size of the disk is %d sectors", d.Sectors)
	}
	d.Top = cmp.Or(plainGUID(d.Top), defaultTop)
	return d, nil
}

func errDescriptor(format string, args ...any) error {
	return fmt.Errorf("%s is damaged: %s; %s", descriptorFile, fmt.Sprintf(format, args...), copyAgain)
}

// plainGUID returns a GUID in lower case and without braces.
func plainGUID(guid string) string { return strings.ToLower(strings.Trim(guid, "{} \t\r\n")) }

// snapshots returns the GUIDs of the snapshots in all branches.
func (d *descriptor) snapshots() (guids []string) {
	for _, shot := range d.Shots {
		if guid := plainGUID(shot.GUID); guid != d.Top {
			guids = append(guids, guid)
		}
	}
	return guids
}

// chain returns the images of a snapshot, or of the current state for "", from the newest to the base image.
func (d *descriptor) chain(snapshot string) (chain []layer, err error) {
	guid := cmp.Or(plainGUID(snapshot), d.Top)
	if guid != d.Top && !slices.Contains(d.snapshots(), guid) {
		return nil, fmt.Errorf("it has no snapshot %s; omit --snapshot, or choose one of %q", guid, d.snapshots())
	}
	for {
		l, parent, err := d.find(guid)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(chain, func(newer layer) bool { return newer.file == l.file }) {
			return nil, errDescriptor("the image %.200q depends on itself", l.file)
		}
		chain = append(chain, l)
		if parent == noParent {
			return chain, nil
		}
		guid = parent
	}
}

// find returns the image with a GUID, and the GUID of its parent.
func (d *descriptor) find(guid string) (l layer, parent string, err error) {
	var images, shots int
	for _, shot := range d.Shots {
		if plainGUID(shot.GUID) == guid {
			parent = plainGUID(shot.ParentGUID)
			shots++
		}
	}
	for _, m := range d.Images {
		if plainGUID(m.GUID) == guid {
			// ploop gives all images of a disk the type of its base image, although deltas are never raw.
			l = layer{guid: guid, file: localName(m.File), raw: m.Type == "Plain" && parent == noParent}
			images++
		}
	}
	if images != 1 || shots != 1 {
		return l, "", errDescriptor("%.40q has %d Image and %d Shot elements, not one of each", guid, images, shots)
	}
	if strings.Contains(l.file, "/") || l.file == ".." {
		return l, "", errors.New("the image " + l.file + " is outside the directory of " + descriptorFile +
			"; copy it there, and correct its File element")
	}
	return l, parent, nil
}

// localName returns the path of an image relative to its descriptor. An absolute path is one of the old host.
func localName(file string) string {
	if path.IsAbs(file) {
		return path.Base(file)
	}
	return path.Clean(file)
}
