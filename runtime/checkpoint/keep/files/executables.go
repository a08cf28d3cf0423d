package files

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Field numbers of CRIU's messages.
const (
	filesID      = 2  // file_entry
	regularFlags = 2  // reg_file_entry
	mmExecutable = 12 // mm_entry
)

// separateExecutables gives the executable of a process its own entry in the image of files if it shares one with an
// O_PATH descriptor.
//
// CRIU 4.2 reuses the entry of any descriptor of the same file for /proc/PID/exe, and opens it with that descriptor's
// flags. The kernel refuses an O_PATH descriptor as an executable, so the restore fails. systemd 255 and later holds
// such a descriptor of systemd-executor, which runs as (sd-pam) in every user session.
func separateExecutables(images string, remaps []imagefile.Message) error {
	var lastID uint64
	pathOnly := map[uint64]imagefile.Message{}
	bound := budget.Of(imagefile.MaxEntry, 0)
	file := filepath.Join(images, imagefile.FilesName)
	err := imagefile.Files.Each(file, imagefile.MaxEntry, func(entry imagefile.Message) error {
		id := entry.Varint(filesID)
		regular := entry.Bytes(filesRegular)
		lastID = max(lastID, id)
		if regular.Varint(regularFlags)&unix.O_PATH != 0 &&
			regular.Varint(regularMode)&unix.S_IFMT == unix.S_IFREG {
			pathOnly[id] = entry
			return bound.Spend("the files that are open with O_PATH", len(entry))
		}
		return nil
	})
	if err != nil || len(pathOnly) == 0 {
		return err
	}
	var added []imagefile.Message
	known := len(remaps)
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
		added = append(added, pathOnly[id].WithVarint(filesID, lastID).Within(filesRegular,
			func(regular imagefile.Message) imagefile.Message {
				return regular.WithVarint(regularID, lastID).WithVarint(regularFlags, unix.O_RDONLY)
			}))
		for _, remap := range remaps {
			if remap.Varint(remapFile) == id {
				remaps = append(remaps, remap.WithVarint(remapFile, lastID))
			}
		}
		if err := imagefile.Memory.Write(name, mm.WithVarint(mmExecutable, lastID)); err != nil {
			return err
		}
	}
	if len(remaps) > known {
		err = imagefile.Remap.Write(filepath.Join(images, remapImage), remaps...)
	}
	if err != nil || len(added) == 0 {
		return err
	}
	return rewriteFiles(images, func(entry imagefile.Message) imagefile.Message { return entry }, added...)
}
