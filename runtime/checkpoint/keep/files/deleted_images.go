package files

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// remapImage lists the deleted files that CRIU has saved itself, which it calls ghost files.
const remapImage = "remap-fpath.img"

// Field numbers of CRIU's messages.
const (
	filesRegular, filesInotify                           = 3, 13      // file_entry
	regularID, regularName, regularMount                 = 1, 6, 7    // reg_file_entry
	regularExternal, regularMode                         = 9, 10      // reg_file_entry
	inotifyWatches, watchInode, watchDevice, watchHandle = 5, 2, 5, 7 // inotify_file_entry, inotify_wd_entry
	handlePath, handleMount                              = 4, 5       // fh_entry
	remapFile, remapGhost, remapType, remapTypeGhost     = 1, 2, 3, 1 // remap_file_path_entry, and a type
)

// editFiles changes the open files of a finished dump so that CRIU's restore touches no name that is in use.
func (d *deletedDump) editFiles(images string, remaps []imagefile.Message) (err error) {
	ghosts := map[uint64]uint64{} // by the id of the open file
	for _, remap := range remaps {
		if remap.Varint(remapType) == remapTypeGhost {
			ghosts[remap.Varint(remapFile)] = remap.Varint(remapGhost)
		}
	}
	if len(ghosts)+len(d.external) == 0 {
		return nil
	}
	names := ghostNames{table: d.table, owners: map[string]uint64{}}
	failed := rewriteFiles(images, func(entry imagefile.Message) imagefile.Message {
		entry = entry.Within(filesRegular, func(regular imagefile.Message) imagefile.Message {
			name := string(regular.Bytes(regularName))
			if ext, ok := d.external[name]; ok {
				if uint32(regular.Varint(regularMode)) != ext.mode {
					err = fmt.Errorf("two files in the mount of %s have the inode number %d", ext.name, ext.inode)
				}
				// CRIU saves no mount for an external file, and would open it in the mount namespace of init.
				regular = regular.WithVarint(regularMount, protowire.EncodeZigZag(int64(ext.mount)))
				return regular.Without(regularExternal).WithBytes(regularName, ext.name)
			}
			if ghost, ok := ghosts[regular.Varint(regularID)]; ok {
				mount := int(protowire.DecodeZigZag(regular.Varint(regularMount)))
				return regular.WithBytes(regularName, names.choose(ghost, mount, name))
			}
			return regular
		})
		return entry.Within(filesInotify, func(inotify imagefile.Message) imagefile.Message {
			return inotify.Within(inotifyWatches, d.editWatch)
		})
	})
	return errors.Join(failed, err)
}

// editWatch gives a watch on an external file the path under which the restore finds the file.
func (d *deletedDump) editWatch(w imagefile.Message) imagefile.Message {
	id := inodeID{w.Varint(watchDevice), w.Varint(watchInode)}
	for _, ext := range d.external {
		if ext.inodeID == id {
			return w.Within(watchHandle, func(handle imagefile.Message) imagefile.Message {
				return handle.WithBytes(handlePath, ext.name).WithVarint(handleMount, uint64(ext.mount))
			})
		}
	}
	return w
}

// ghostNames chooses the names under which CRIU restores its ghost files.
type ghostNames struct {
	table  *mountTable       // may be nil
	owners map[string]uint64 // the ghost that has kept a name
}

// choose returns name if CRIU can create and remove it without touching anything else, and otherwise an unused name.
func (g ghostNames) choose(ghost uint64, mountID int, name string) string {
	const maxBase = unix.NAME_MAX - len(".cr.ffffffff.ghost") // CRIU appends this suffix
	dir := path.Dir(name)
	if view, m, rel, ok := g.open(mountID, name); ok {
		defer view.close()
		dir = path.Join(m.Mountpoint, view.existingParent(rel))
		_, err := view.lstat(rel)
		owner, taken := g.owners[name]
		creatable := errors.Is(err, unix.ENOENT) && dir == path.Dir(name)
		fits := len(path.Base(name)) <= maxBase
		usedByOther := taken && owner != ghost
		if creatable && fits && !usedByOther {
			g.owners[name] = ghost
			return name
		}
	}
	return path.Join(dir, TempPrefix+rand.Text())
}

func (g ghostNames) open(mountID int, name string) (view tree, m proc.Mount, rel string, ok bool) {
	if g.table == nil {
		return -1, m, "", false
	}
	if m, ok = g.table.mounts[mountID]; !ok || !holdsFiles(m) {
		return -1, m, "", false
	}
	if rel, ok = relativeTo(m.Mountpoint, name); !ok {
		return -1, m, "", false
	}
	view, err := openMount(m)
	return view, m, rel, err == nil
}
