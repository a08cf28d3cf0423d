package files

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// Field numbers of CRIU's messages.
const (
	filesID      = 2  // file_entry
	regularFlags = 2  // reg_file_entry
	mmExecutable = 12 // mm_entry
)

// separateExecutables gives the executable of a process its own entry in files if it shares one with an O_PATH
// descriptor.
//
// CRIU 4.2 reuses the entry of any descriptor of the same file for /proc/PID/exe, and opens it with that descriptor's
// flags. The kernel refuses an O_PATH descriptor as an executable, so the restore fails. systemd 255 and later holds
// such a descriptor of systemd-executor, which runs as (sd-pam) in every user session.
func separateExecutables(images string, files, remaps *entryFile) error {
	var lastID uint64
	pathOnly := map[uint64]imagefile.Message{}
	for _, entry := range files.entries {
		id := entry.Varint(filesID)
		regular := entry.Bytes(filesRegular)
		lastID = max(lastID, id)
		if regular.Varint(regularFlags)&unix.O_PATH != 0 &&
			regular.Varint(regularMode)&unix.S_IFMT == unix.S_IFREG {
			pathOnly[id] = entry
		}
	}
	if len(pathOnly) == 0 {
		return nil
	}
	names, err := filepath.Glob(filepath.Join(images, "mm-*.img"))
	if err != nil {
		return err
	}
	for _, name := range names {
		mm, err := imagefile.Memory.ReadOne(name)
		if err != nil {
			return err
		}
		id := mm.Varint(mmExecutable)
		if pathOnly[id] == nil {
			continue
		}
		lastID++
		files.add(pathOnly[id].WithVarint(filesID, lastID).Within(filesRegular,
			func(regular imagefile.Message) imagefile.Message {
				return regular.WithVarint(regularID, lastID).WithVarint(regularFlags, unix.O_RDONLY)
			}))
		for _, remap := range remaps.entries {
			if remap.Varint(remapFile) == id {
				remaps.add(remap.WithVarint(remapFile, lastID))
			}
		}
		if err := imagefile.Memory.Write(name, mm.WithVarint(mmExecutable, lastID)); err != nil {
			return err
		}
	}
	return nil
}
