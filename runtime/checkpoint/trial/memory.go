package trial

import (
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
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Field numbers of CRIU's messages.
const (
	memoryAreas                    = 14      // mm_entry
	areaStart, areaEnd, areaStatus = 1, 2, 7 // vma_entry
	ghostChunks                    = 9       // ghost_file_entry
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
	unpacked, err := pages.UnpackedSize(v.Images()) // forked processes can make that much larger than the footprint
	if err != nil {
		return err
	}
	processes, err := imagesNamed(v.Images(), "mm-*.img")
	if err != nil {
		return err
	}
	if needsMemory(footprint, len(processes), limitsServices, available-2*unpacked) {
		return nil
	}
	if err := omitMemory(v.Images()); err != nil {
		return fmt.Errorf("failed to read the memory of the checkpoint: %w", err)
	}
	return nil
}

// needsMemory reports whether a trial restores the contents of the memory.
func needsMemory(f runtime.Footprint, processes int, limitsServices bool, available int64) bool {
	required := f.Required(false)
	hasCapacity := available > 3*required // two containers may fall asleep at once
	return (NearLimit(f, processes) || limitsServices) && hasCapacity
}

// NearLimit reports whether a container uses so much of its memory limit that its trial needs the contents. A quarter
// of the limit is enough for the restore's own needs. In a large container less is, because only the page tables grow
// with the memory.
func NearLimit(f runtime.Footprint, processes int) bool {
	const forCRIU, perProcess = 256 << 20, 2 << 20
	margin := min(f.Limit/4, forCRIU+f.Limit/32+int64(processes)*perProcess)
	return f.Limit > 0 && f.Required(false) > f.Limit-margin
}

// omitMemory removes the pages of processes and of shared memory, and the contents of the files in memory.
func omitMemory(images string) error {
	if err := omitPages(images); err != nil {
		return err
	}
	ghosts, err := imagesNamed(images, "ghost-file-*.img")
	if err != nil {
		return err
	}
	for _, name := range ghosts {
		if err := omitGhost(name); err != nil {
			return err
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

// omitPages reduces the pages to those that CRIU interprets, and puts them in the place of the compressed ones. It
// fails if pages are missing.
func omitPages(images string) error {
	maps, err := pages.Maps(images)
	if err != nil {
		return err
	}
	compressed, err := pages.Open(images, pages.Compressed)
	if err == nil {
		defer compressed.Close()
	} else if !errors.Is(err, fs.ErrNotExist) { // memory that is restored at once is not compressed
		return err
	}

	err = atomicfile.WriteNoSync(pages.PlainPath(images, pages.Compressed), 0o644, func(to io.Writer) error {
		kept := keptPages{images: images, compressed: compressed, to: to}
		for _, m := range maps {
			if err := kept.add(m); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(pages.ArchivePath(images))
}

// keptPages is the only pages file of a trial without memory.
type keptPages struct {
	images     string
	compressed pages.File // may be nil
	to         io.Writer
	slots      uint64 // pages so far
}

// add reduces a map to the pages that CRIU interprets, and appends them.
func (k *keptPages) add(m pages.Map) error {
	areas, err := interpretedAreas(m.Path)
	if err != nil {
		return err
	}
	from := k.compressed
	if m.File != pages.Compressed || from == nil {
		if from, err = pages.Open(k.images, m.File); err != nil {
			return err
		}
		defer from.Close()
	}

	pageSize := uint64(os.Getpagesize())
	bound := budget.Of(imagefile.MaxEntry, 0)
	return m.Replace(pages.Compressed, func(add func(pages.Run)) error {
		return m.Each(func(run pages.Run) error {
			if (run.Slot+run.Count)*pageSize > uint64(from.Size()) {
				return imagefile.Invalid(pages.PlainPath(k.images, m.File))
			}
			for _, area := range areas {
				start := max(run.Address, area.Varint(areaStart))
				end := min(run.Address+run.Count*pageSize, area.Varint(areaEnd))
				if start >= end || bound.Spend("the shadow stacks and AIO rings", perFile) != nil {
					continue
				}
				part := run.Part((start-run.Address)/pageSize, (end-start)/pageSize)
				content := io.NewSectionReader(from, int64(part.Slot*pageSize), int64(end-start))
				if _, err := io.Copy(k.to, content); err != nil {
					return err
				}
				part.Slot = k.slots
				k.slots += part.Count
				add(part)
			}
			return bound.Err()
		})
	})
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
