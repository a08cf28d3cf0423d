// Package ploop reads the root disk of an OpenVZ container without OpenVZ's kernel. It merges the disk's images into
// a temporary file, checks the file system of that copy, and mounts it. The file has no name and the mount has no mount
// point, so the kernel removes both when the process ends.
//
// The one rule for callers: call Mount only for an administrator, because the kernel then parses foreign input.
package ploop

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
)

// Remedies that several errors share.
const (
	copyAgain = "copy the whole private area again, or import a backup of it"
	useRepair = "import a repaired copy with 'vzcluster import --repair'"
	byHand    = "mount its file system yourself as docs/openvz.md describes, and import that directory"
)

// Options says what to read from a private area.
type Options struct {
	Dir      string // the private area within an archive, as AreaOf returns it
	Snapshot string // the GUID of a snapshot; empty: the current state
	Repair   bool   // accept images that were not closed, and repair the file system of the copy
}

// Disk is the mounted copy of a root disk.
type Disk struct {
	Config    []byte   // the container's configuration; nil if the private area has none
	Snapshots []string // the GUIDs of the snapshots that were not mounted
	Others    []string // the files of the private area that belong neither to the disk nor to Config
	Repairs   []string // what Options.Repair has allowed, for the user

	root *os.File
}

// Mount mounts a read-only copy of the root disk in source, which is a private area or an archive of one. It never
// writes to the source. It needs root on Linux, and space in TMPDIR or else in /var/tmp.
func Mount(ctx context.Context, source string, o Options) (*Disk, error) {
	if err := checkMayMount(); err != nil {
		return nil, err
	}
	d := &Disk{}
	volume, err := d.copyFrom(ctx, source, o)
	if err == nil {
		defer volume.Close()
		err = d.mount(ctx, volume, o.Repair)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return nil, fmt.Errorf("%s has no space for a copy of the disk; set TMPDIR to another directory", tempDir())
	} else if err != nil {
		return nil, err
	}
	return d, nil
}

// Path returns the root directory. It is valid only in this process, and only until Close.
func (d *Disk) Path() string { return fmt.Sprintf("/proc/self/fd/%d/.", d.root.Fd()) }

// Close unmounts and deletes the copy.
func (d *Disk) Close() error { return d.root.Close() }

// Internal reports whether a path below Disk.Path is the balloon file or a quota file, which only OpenVZ uses.
func Internal(name string) bool {
	isBalloon := strings.HasPrefix(name, ".balloon-") && path.Dir(name) == "."
	return isBalloon || name == "aquota.user" || name == "aquota.group"
}

// copyFrom returns a temporary file with the file system of the root disk.
func (d *Disk) copyFrom(ctx context.Context, source string, o Options) (*os.File, error) {
	a, err := openArea(ctx, source, o.Dir)
	if err != nil {
		return nil, err
	}
	defer a.close()
	if d.Config, err = a.config(); err != nil {
		return nil, err
	}
	desc, err := a.descriptor()
	if err != nil {
		return nil, err
	}
	chain, err := desc.chain(o.Snapshot)
	if err != nil {
		return nil, err
	}
	d.Snapshots = slices.DeleteFunc(desc.snapshots(), func(guid string) bool { return guid == chain[0].guid })
	d.Others = a.others(desc)

	var images []*image
	for i, l := range chain {
		m, err := a.image(l, desc.Sectors*sector)
		if err != nil {
			return nil, err
		}
		if m.inUse && !o.Repair {
			return nil, errInUse(chain[i:])
		} else if m.inUse {
			d.Repairs = append(d.Repairs, "the image "+l.file+" was not closed, so its last writes may be missing")
		}
		images = append(images, m)
	}
	disk, err := merge(ctx, images)
	if err != nil {
		return nil, err
	}
	return disk.copyFileSystem(ctx)
}

// errInUse returns the error for a chain whose first image was not closed.
func errInUse(chain []layer) error {
	text := "the image " + chain[0].file + " is in use or was not closed; if the container runs, stop it first; " +
		"if its host has crashed, " + useRepair
	if len(chain) > 1 {
		text += "; if it was copied while it ran, use 'vzcluster import --snapshot " + chain[1].guid + "'"
	}
	return errors.New(text)
}
