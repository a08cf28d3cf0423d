package criu

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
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
func separateExecutables(images string, files, remaps *entryImage) error {
	var lastID uint64
	pathOnly := map[uint64][]byte{}
	for _, entry := range files.entries {
		id, regular := varintField(entry, filesID), bytesField(entry, filesRegular)
		lastID = max(lastID, id)
		if varintField(regular, regularFlags)&unix.O_PATH != 0 &&
			varintField(regular, regularMode)&unix.S_IFMT == unix.S_IFREG {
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
		mm, err := readEntryImage(name)
		if err != nil {
			return err
		}
		if len(mm.entries) != 1 {
			return fmt.Errorf("%s has %d entries instead of one", name, len(mm.entries))
		}
		id := varintField(mm.entries[0], mmExecutable)
		if pathOnly[id] == nil {
			continue
		}
		lastID++
		files.add(within(withVarint(pathOnly[id], filesID, lastID), filesRegular, func(regular []byte) []byte {
			return withVarint(withVarint(regular, regularID, lastID), regularFlags, unix.O_RDONLY)
		}))
		for _, remap := range remaps.entries {
			if varintField(remap, remapFile) == id {
				remaps.add(withVarint(remap, remapFile, lastID))
			}
		}
		mm.set(0, withVarint(mm.entries[0], mmExecutable, lastID))
		if err := mm.write(); err != nil {
			return err
		}
	}
	return nil
}
