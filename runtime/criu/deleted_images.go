package criu

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/encoding/protowire"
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
func (d *deletedDump) editFiles(files, remaps *entryImage) (err error) {
	ghosts := map[uint64]uint64{} // by the id of the open file
	for _, remap := range remaps.entries {
		if varintField(remap, remapType) == remapTypeGhost {
			ghosts[varintField(remap, remapFile)] = varintField(remap, remapGhost)
		}
	}
	if len(ghosts)+len(d.external) == 0 {
		return nil
	}
	names := ghostNames{table: d.table, owners: map[string]uint64{}}
	for i, entry := range files.entries {
		entry = within(entry, filesRegular, func(regular []byte) []byte {
			name := string(bytesField(regular, regularName))
			if ext, ok := d.external[name]; ok {
				if uint32(varintField(regular, regularMode)) != ext.mode {
					err = fmt.Errorf("two files in the mount of %s have the inode number %d", ext.name, ext.inode)
				}
				return withBytes(without(regular, regularExternal), regularName, ext.name)
			}
			if ghost, ok := ghosts[varintField(regular, regularID)]; ok {
				mount := int(protowire.DecodeZigZag(varintField(regular, regularMount)))
				return withBytes(regular, regularName, names.choose(ghost, mount, name))
			}
			return regular
		})
		files.set(i, within(entry, filesInotify, func(inotify []byte) []byte {
			return within(inotify, inotifyWatches, d.editWatch)
		}))
	}
	return err
}

// editWatch gives a watch on an external file the path under which the restore finds the file.
func (d *deletedDump) editWatch(w []byte) []byte {
	id := inodeID{varintField(w, watchDevice), varintField(w, watchInode)}
	for _, ext := range d.external {
		if ext.inodeID == id {
			return within(w, watchHandle, func(handle []byte) []byte {
				return withVarint(withBytes(handle, handlePath, ext.name), handleMount, uint64(ext.mount))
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
		if errors.Is(err, unix.ENOENT) && dir == path.Dir(name) && len(path.Base(name)) <= maxBase &&
			(!taken || owner == ghost) {
			g.owners[name] = ghost
			return name
		}
	}
	return path.Join(dir, tempPrefix+rand.Text())
}

func (g ghostNames) open(mountID int, name string) (view tree, m mount, rel string, ok bool) {
	if g.table == nil {
		return -1, m, "", false
	}
	if m, ok = g.table.mounts[mountID]; !ok || !m.holdsFiles() {
		return -1, m, "", false
	}
	if rel, ok = relativeTo(m.Mountpoint, name); !ok {
		return -1, m, "", false
	}
	view, err := m.open()
	return view, m, rel, err == nil
}
