package memory

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"golang.org/x/sync/errgroup"
)

// run is a range of consecutive pages and its first slot in a pages file.
type run struct {
	page  uint64
	n, at uint32
	flags byte
}

// maxMessage limits the size of an image message. One message lists all mappings of a process.
const maxMessage = 64 << 20

// readImage calls f for each message of a CRIU image.
func readImage(dir *os.Root, name string, f func(message []byte) error) error {
	file, err := dir.Open(name)
	if err != nil {
		return fmt.Errorf("failed to read the checkpoint: %w", err)
	}
	defer file.Close()
	in := bufio.NewReader(file)
	if _, err := in.Discard(8); err != nil { // magic numbers
		return fmt.Errorf("failed to read the checkpoint's %s: %w", name, err)
	}
	var buf []byte
	for {
		var size uint32
		if err := binary.Read(in, binary.LittleEndian, &size); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("failed to read the checkpoint's %s: %w", name, err)
		}
		if size > maxMessage {
			return fmt.Errorf("failed to read the checkpoint's %s: oversized message of %d bytes", name, size)
		}
		buf = slices.Grow(buf[:0], int(size))[:size]
		if _, err := io.ReadFull(in, buf); err != nil {
			return fmt.Errorf("failed to read the checkpoint's %s: %w", name, err)
		}
		if err := f(buf); err != nil {
			return fmt.Errorf("failed to read the checkpoint's %s: %w", name, err)
		}
	}
}

// fields calls f for each field of a protobuf message, with its number and its varint value or content.
func fields(b []byte, f func(number int, v uint64, content []byte) error) error {
	take := func() (v uint64) {
		v, n := binary.Uvarint(b)
		if n <= 0 {
			b = nil
			return 0
		}
		b = b[n:]
		return v
	}
	for len(b) > 0 {
		tag := take()
		var v uint64
		var content []byte
		size := uint64(0)
		switch tag & 7 {
		case 0:
			v = take()
		case 1:
			size = 8
		case 2:
			size = take()
		case 5:
			size = 4
		default:
			return fmt.Errorf("%w: a field of type %d", ErrProtocol, tag&7)
		}
		if size > uint64(len(b)) {
			return fmt.Errorf("%w: truncated message", ErrProtocol)
		}
		content, b = b[:size], b[size:]
		if err := f(int(tag>>3), v, content); err != nil {
			return err
		}
	}
	return nil
}

// values returns the varint fields of a message by number. The last value of a repeated field wins.
func values(b []byte) (map[int]uint64, error) {
	m := map[int]uint64{}
	return m, fields(b, func(number int, v uint64, _ []byte) error { m[number] = v; return nil })
}

// readPagemap returns the number of a space's pages file and the final location of each page.
func readPagemap(dir *os.Root, name string) (number uint32, runs []run, err error) {
	at, first := uint64(0), true
	err = readImage(dir, name, func(message []byte) error {
		var page, n, flags, file uint64
		err := fields(message, func(field int, v uint64, _ []byte) error {
			switch field {
			case 1:
				file, page = v, v/PageSize
			case 4:
				flags = v
			case 5:
				n = v
			}
			return nil
		})
		if first {
			number, first = uint32(file), false
			return err
		}
		if n == 0 || n > maxSlot || at+n > maxSlot || page > maxPage || flags&pePresent == 0 {
			return errors.Join(err, fmt.Errorf("%w: %d pages starting at page %#x with flags %#x", ErrProtocol, n, page, flags))
		}
		if last := len(runs) - 1; last >= 0 && runs[last].page == page {
			runs = runs[:last] // it only skipped an unused slot
		}
		runs = append(runs, run{page, uint32(n), uint32(at), byte(flags)})
		at += n
		return err
	})
	return number, runs, err
}

// process describes the memory of a process in a checkpoint.
type process struct {
	pid, parent int
	threads     []uint64
	maps        []area
	exited      bool
}

// area is a mapping.
type area struct {
	start, end          uint64
	prot, flags, status uint64
}

// readProcesses lists the processes of a checkpoint that have memory.
func readProcesses(dir *os.Root) (map[int]*process, error) {
	all := map[int]*process{}
	err := readImage(dir, "pstree.img", func(message []byte) error {
		p := &process{}
		err := fields(message, func(field int, v uint64, _ []byte) error {
			switch field {
			case 1:
				p.pid = int(v)
			case 2:
				p.parent = int(v)
			case 5:
				p.threads = append(p.threads, v)
			}
			return nil
		})
		all[p.pid] = p
		return err
	})
	if err != nil {
		return nil, err
	}
	var group errgroup.Group
	group.SetLimit(workers())
	for _, p := range all {
		group.Go(func() error {
			if err := p.readMaps(dir); !errors.Is(err, os.ErrNotExist) {
				return err
			}
			p.exited = true
			return nil
		})
	}
	err = group.Wait()
	maps.DeleteFunc(all, func(_ int, p *process) bool { return p.exited })
	return all, err
}

func (p *process) readMaps(dir *os.Root) error {
	return readImage(dir, fmt.Sprintf("mm-%d.img", p.pid), func(message []byte) error {
		return fields(message, func(field int, _ uint64, content []byte) error {
			if field != 14 {
				return nil
			}
			var a area
			to := [...]*uint64{1: &a.start, 2: &a.end, 5: &a.prot, 6: &a.flags, 7: &a.status}
			err := fields(content, func(field int, v uint64, _ []byte) error {
				if field < len(to) && to[field] != nil {
					*to[field] = v
				}
				return nil
			})
			p.maps = append(p.maps, a)
			return err
		})
	})
}

// rseq returns the pages with the threads' rseq areas, which CRIU itself writes after it has restored the memory.
func (p *process) rseq(dir *os.Root) (map[uint64]bool, error) {
	pages := map[uint64]bool{}
	take := func(_ int, _ uint64, content []byte) error {
		v, err := values(content)
		pages[v[1]/PageSize], pages[(v[1]+v[2])/PageSize] = true, true
		return err
	}
	for _, tid := range p.threads {
		err := readImage(dir, fmt.Sprintf("core-%d.img", tid), func(message []byte) error {
			return fields(message, within(threadCore, func(_ int, _ uint64, content []byte) error {
				return fields(content, within(threadRseq, take))
			}))
		})
		if err != nil {
			return nil, err
		}
	}
	return pages, nil
}

// Fields of a thread's image.
const (
	threadCore = 5
	threadRseq = 15
)

// within calls f for one field only.
func within(field int, f func(int, uint64, []byte) error) func(int, uint64, []byte) error {
	return func(number int, v uint64, content []byte) error {
		if number != field {
			return nil
		}
		return f(number, v, content)
	}
}

// Status, protection and flag bits of a mapping in a checkpoint.
const (
	vmaRegular  = 1 << 0
	vmaHeap     = 1 << 5
	vmaFile     = 1 << 6
	vmaAnon     = 1 << 9
	protWrite   = 1 << 1
	mapPrivate  = 1 << 1
	mapGrowDown = 1 << 8
	mapHuge     = 1 << 18
)

// writable reports whether a is an ordinary private mapping that can be written from outside after the restore.
func (a area) writable() bool {
	return a.status&vmaRegular != 0 && a.status&(vmaFile|vmaAnon) != 0 && a.status&^(vmaRegular|vmaHeap|vmaFile|vmaAnon) == 0 &&
		a.prot&protWrite != 0 && a.flags&mapPrivate != 0 && a.flags&(mapGrowDown|mapHuge) == 0
}
