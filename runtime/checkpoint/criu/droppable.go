package criu

import (
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// Field numbers of CRIU's messages.
const (
	mmMappings   = 14 // mm_entry
	mappingFlags = 6  // vma_entry
)

// HasDroppable implements runtime.Checkpointer.
func (*Criu) HasDroppable(images string) (found bool) {
	names, _ := filepath.Glob(filepath.Join(images, "mm-*.img"))
	for _, name := range names {
		mm, _ := imagefile.Memory.ReadOne(name) // the restore reports damage
		mm.Within(mmMappings, func(mapping imagefile.Message) imagefile.Message {
			found = found || mapping.Varint(mappingFlags)&unix.MAP_TYPE == unix.MAP_DROPPABLE
			return nil
		})
	}
	return found
}
