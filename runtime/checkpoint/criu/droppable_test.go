package criu

import (
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

func TestHasDroppable(t *testing.T) {
	mapping := func(kind uint64) imagefile.Message {
		return imagefile.BytesField(mmMappings, imagefile.VarintField(mappingFlags, kind|unix.MAP_ANONYMOUS))
	}
	for kind, want := range map[uint64]bool{unix.MAP_SHARED: false, unix.MAP_DROPPABLE: true} {
		images := t.TempDir()
		mm := slices.Concat(mapping(kind), mapping(unix.MAP_PRIVATE))
		if err := imagefile.Memory.Write(filepath.Join(images, "mm-1.img"), mm); err != nil {
			t.Fatal(err)
		}
		if got := new(Criu).HasDroppable(images); got != want {
			t.Errorf("with a mapping of type %d: got %t", kind, got)
		}
	}
}
