// Package adapt edits a checkpoint, so that it restores as another container: with other user IDs, another hostname and
// other addresses. Connections with the outside are marked to be reset. It does not change the memory.
//
// The one rule for callers: pass a copy of the checkpoint, because some files are rewritten in place.
package adapt

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/cgroups"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/files"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/process"
)

// Checkpoint applies a renaming to the checkpoint in a directory. After an error it is unusable.
func Checkpoint(images string, r runtime.Renaming) error {
	for _, step := range []func(string, runtime.Renaming) error{
		hostnames, cgroupOwners, cgroups.Adapt, files.AdaptDeleted, process.Adapt, sockets, releaseDevices,
	} {
		if err := step(images, r); err != nil {
			return fmt.Errorf("failed to adapt the saved memory to the clone: %w", err)
		}
	}
	return nil
}

// releaseDevices lets a clone have its own device numbers.
func releaseDevices(images string, _ runtime.Renaming) error {
	return errors.Join(checkpoint.RequiredMinors.Remove(images), checkpoint.VolumeDatabases.Remove(images))
}

// edit passes each entry of an image through change.
func edit(kind imagefile.Magic, file string, change func(imagefile.Message) imagefile.Message) error {
	return kind.Replace(file, func(add func(imagefile.Message)) error {
		return kind.Each(file, imagefile.MaxEntry, func(entry imagefile.Message) error {
			if !entry.Valid() {
				return imagefile.Invalid(file)
			}
			add(change(entry))
			return nil
		})
	})
}

// hostnames renames every UTS namespace. A service with ProtectHostname= has its own.
func hostnames(images string, r runtime.Renaming) error {
	const nodeName = 1 // in utsns_entry
	rename := func(names imagefile.Message) imagefile.Message { return names.WithBytes(nodeName, r.Hostname) }
	found, err := filepath.Glob(filepath.Join(images, "utsns-*.img"))
	for _, file := range found {
		err = errors.Join(err, edit(imagefile.UTS, file, rename))
	}
	return err
}

// Field numbers of CRIU's cgroup.proto.
const (
	cgroupControllers                                 = 2
	controllerDirectories                             = 2
	directoryChildren, directoryFiles, directoryOwner = 2, 3, 4
	fileOwner                                         = 3
	ownerUID, ownerGID                                = 2, 3
)

func cgroupOwners(images string, r runtime.Renaming) error {
	err := edit(imagefile.Cgroup, filepath.Join(images, "cgroup.img"), func(all imagefile.Message) imagefile.Message {
		return all.Within(cgroupControllers, func(controller imagefile.Message) imagefile.Message {
			return controller.Within(controllerDirectories, directoryEditor(r, 0))
		})
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// directoryEditor returns a function that translates the owners in a cgroup_dir_entry at a depth.
func directoryEditor(r runtime.Renaming, depth int) func(imagefile.Message) imagefile.Message {
	translate := func(owner imagefile.Message) imagefile.Message {
		for _, id := range []imagefile.Field{ownerUID, ownerGID} {
			owner = owner.WithVarint(id, uint64(r.ID(uint32(owner.Varint(id)))))
		}
		return owner
	}
	return func(dir imagefile.Message) imagefile.Message {
		if depth > runtime.MaxCgroupDepth { // no dump writes that, so the restore fails
			return nil
		}
		dir = dir.Within(directoryOwner, translate)
		dir = dir.Within(directoryFiles, func(file imagefile.Message) imagefile.Message {
			return file.Within(fileOwner, translate)
		})
		return dir.Within(directoryChildren, directoryEditor(r, depth+1))
	}
}
