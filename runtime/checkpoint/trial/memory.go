package trial

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/cgroups"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tmpfs"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Field numbers of CRIU's messages.
const (
	memoryAreas                           = 14      // mm_entry
	areaStart, areaEnd, areaStatus        = 1, 2, 7 // vma_entry
	headPagesID                           = 1       // pagemap_head
	runAddress, runCompatPages, runLength = 1, 2, 5 // pagemap_entry
	ghostChunks                           = 9       // ghost_file_entry
)

// readByRestore selects the mappings whose contents CRIU interprets: the vDSO, AIO rings and shadow stacks. These are
// the bits of its image.h.
const readByRestore = 1<<3 | 1<<13 | 1<<15

// Prepare adapts the checkpoint in a View. Limit is the container's memory limit in bytes or 0, and available is the
// free memory of the host in bytes.
//
// The contents of the memory can fail a restore only by exceeding a limit. Prepare therefore removes them, unless a
// limit is near and the host has the capacity for a second copy.
func (v View) Prepare(limit, available int64) error {
	// The frozen container still has these device numbers.
	if err := checkpoint.RequiredMinors.Remove(v.Images()); err != nil {
		return err
	}
	footprint, err := checkpoint.LoadFootprint(v.Images(), limit)
	if err != nil {
		return err
	}
	limitsServices, err := cgroups.LimitsMemory(v.Images())
	if err != nil {
		return err
	}
	if needsMemory(footprint, limitsServices, available) {
		return nil
	}
	if err := omitMemory(v.Images()); err != nil {
		return fmt.Errorf("failed to read the memory of the checkpoint: %w", err)
	}
	return nil
}

// needsMemory reports whether a trial restores the contents of the memory.
func needsMemory(f runtime.Footprint, limitsServices bool, available int64) bool {
	required := f.Required(false)
	nearLimit := f.Limit > 0 && required > f.Limit/4*3
	hasCapacity := available > 3*required // two containers may fall asleep at once
	return (nearLimit || limitsServices) && hasCapacity
}

// omitMemory removes the pages of processes and of shared memory, and the contents of the files in memory.
func omitMemory(images string) error {
	omitters := map[string]func(string) error{"pagemap-*.img": omitPages, "ghost-file-*.img": omitGhost}
	for pattern, omit := range omitters {
		names, err := imagesNamed(images, pattern)
		if err != nil {
			return err
		}
		for _, name := range names {
			if err := omit(name); err != nil {
				return err
			}
		}
	}
	return tmpfs.OmitContents(images)
}

// imagesNamed returns the paths of the images that match a pattern.
func imagesNamed(images, pattern string) ([]string, error) {
	names, err := fs.Glob(os.DirFS(images), pattern)
	for i, name := range names {
		names[i] = filepath.Join(images, name)
	}
	return names, err
}

// omitPages reduces a pagemap and its pages to those that CRIU interprets. It fails if pages are missing.
func omitPages(pagemap string) error {
	areas, err := interpretedAreas(pagemap)
	if err != nil {
		return err
	}
	type part struct{ offset, length uint64 } // of the pages file
	var parts []part
	var kept []imagefile.Message
	var offset uint64
	pageSize := uint64(os.Getpagesize())
	bound := budget.Of(imagefile.MaxEntry, 0)
	err = imagefile.Pagemap.Each(pagemap, imagefile.MaxEntry, func(run imagefile.Message) error {
		if kept == nil { // the head
			kept = append(kept, run)
			return nil
		}
		start := run.Varint(runAddress)
		length := run.Varint(runLength) * pageSize
		for _, area := range areas {
			from := max(start, area.Varint(areaStart))
			to := min(start+length, area.Varint(areaEnd))
			if from >= to || bound.Spend("the shadow stacks and AIO rings", perFile) != nil {
				continue
			}
			count := (to - from) / pageSize
			cut := run.WithVarint(runAddress, from).WithVarint(runCompatPages, count)
			kept = append(kept, cut.WithVarint(runLength, count))
			parts = append(parts, part{offset + from - start, to - from})
		}
		offset += length
		return bound.Err()
	})
	if err != nil || kept == nil {
		return cmp.Or(err, imagefile.Invalid(pagemap))
	}

	name := filepath.Join(filepath.Dir(pagemap), fmt.Sprintf("pages-%d.img", kept[0].Varint(headPagesID)))
	pages, err := os.Open(name)
	if err != nil {
		return err
	}
	defer pages.Close()
	if info, err := pages.Stat(); err != nil || info.Size() < int64(offset) {
		return cmp.Or(err, imagefile.Invalid(name))
	}
	err = atomicfile.WriteNoSync(name, 0o644, func(w io.Writer) (err error) {
		for i := 0; i < len(parts) && err == nil; i++ {
			_, err = io.Copy(w, io.NewSectionReader(pages, int64(parts[i].offset), int64(parts[i].length)))
		}
		return err
	})
	return errors.Join(err, replace(pagemap, imagefile.Pagemap.Encode(kept...)))
}

// interpretedAreas returns the mappings with readByRestore of the process that a pagemap belongs to.
func interpretedAreas(pagemap string) ([]imagefile.Message, error) {
	owner := strings.TrimPrefix(filepath.Base(pagemap), "pagemap-")
	if strings.HasPrefix(owner, "shmem-") {
		return nil, nil
	}
	memory, err := imagefile.Memory.ReadOne(filepath.Join(filepath.Dir(pagemap), "mm-"+owner))
	isPlain := func(area imagefile.Message) bool { return area.Varint(areaStatus)&readByRestore == 0 }
	return slices.DeleteFunc(memory.All(memoryAreas), isPlain), err
}

// omitGhost removes the data of a deleted file that CRIU has saved in chunks, as it does with all but small ones.
func omitGhost(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	var head struct{ Common, Magic, Length uint32 }
	if err := binary.Read(f, binary.LittleEndian, &head); err != nil {
		return err
	}
	entry, err := io.ReadAll(io.LimitReader(f, int64(head.Length)))
	if err != nil || imagefile.Message(entry).Varint(ghostChunks) == 0 {
		return err
	}
	return replace(name, imagefile.Magic(head.Magic).Encode(entry))
}

// replace writes a new file, because the overlay would copy an existing one first.
func replace(name string, data []byte) error { return atomicfile.WriteFileNoSync(name, data, 0o644) }
