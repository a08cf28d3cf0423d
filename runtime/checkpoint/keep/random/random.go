// Package random keeps processes from repeating their random numbers when one checkpoint is restored several times.
//
// OpenSSL and GnuTLS keep their generators in memory. Each generator records the process that has seeded it, and takes
// a new seed from the kernel in any other, so that a child does not repeat its parent. Reseed overwrites that record.
// The process then takes a new seed wherever it continues, also without a restore.
//
// The one rule for callers: the process must be frozen, and its memory must be saved afterwards.
package random

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"os"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

const (
	chunkSize = 256 << 10 // bytes that are read at once
	// maxGenerators bounds the writes to one process. A thread has up to four generators.
	maxGenerators = 1 << 16
)

// Reseed makes the generators of a process take a new seed at their next use. It returns the name of a library whose
// generator it cannot reseed, or "" if it knows of none. It reads all private anonymous memory that is in use, and
// subtracts its bytes from left. It gives up when none are left, and says so in place of a library.
func Reseed(ctx context.Context, pid int, left *int64) (unsafe string, _ error) {
	memory, err := os.OpenFile(proc.Path(pid, "mem"), os.O_RDWR, 0) // unlike process_vm_readv, it copies no shared page
	if err != nil {
		return "", unlessExited(pid, err)
	}
	defer memory.Close()
	pagemap, err := os.Open(proc.Path(pid, "pagemap"))
	if err != nil {
		return "", unlessExited(pid, err)
	}
	defer pagemap.Close()

	s := search{memory: memory, pages: proc.PageWindow{File: pagemap}, left: left}
	s.pid = uint32(proc.Status(pid).InnerPID())
	for m := range proc.Mappings(pid) {
		s.unsafe = cmp.Or(s.unsafe, unsafeLibrary(m.Name), s.gcryptNonces(m))
		mayBeHeap := m.Inode == "0" && m.Writable() && !m.Shared()
		if !mayBeHeap {
			continue
		}
		if err := s.inMapping(ctx, m); err != nil {
			return "", unlessExited(pid, err)
		}
	}
	return s.unsafe, nil
}

func unlessExited(pid int, err error) error {
	if proc.HasExited(pid) {
		return nil
	}
	return fmt.Errorf("failed to reseed the random number generators of process %s: %w", proc.Guest(pid), err)
}

// search reads the memory of one process.
type search struct {
	memory *os.File
	pages  proc.PageWindow
	pid    uint32 // in its namespace
	left   *int64
	buffer []byte

	generators int
	unsafe     string
}

// span is a range of addresses.
type span struct{ start, end uint64 }

func (s *search) inMapping(ctx context.Context, m proc.Mapping) error {
	for used, err := range s.usedSpans(ctx, m) {
		if err != nil {
			return err
		}
		if *s.left -= int64(used.end - used.start); *s.left < 0 {
			s.unsafe = cmp.Or(s.unsafe, "too much memory to search")
			return nil
		}
		if err := s.inSpan(used); err != nil {
			return err
		}
		stall.Advance(ctx)
	}
	return nil
}

// usedSpans yields the parts of a mapping that are in RAM or in swap, in pieces of at most chunkSize.
func (s *search) usedSpans(ctx context.Context, m proc.Mapping) iter.Seq2[span, error] {
	const present, swapped = 1 << 63, 1 << 62
	zero := proc.ZeroFrame()
	size := uint64(os.Getpagesize())
	return func(yield func(span, error) bool) {
		var run span
		end := m.End / size
		for page := m.Start / size; page < end; page = proc.SkipUnused(s.pages.File, page+1, end) {
			entry, err := s.pages.Entry(page)
			if err = cmp.Or(err, ctx.Err()); err != nil {
				yield(span{}, err)
				return
			}
			wasOnlyRead := zero != 0 && entry&proc.FrameMask == zero
			if entry&(present|swapped) == 0 || wasOnlyRead {
				continue
			}
			if continues := run.end == page*size && run.end-run.start < chunkSize; !continues {
				if run.end != 0 && !yield(run, nil) {
					return
				}
				run.start = page * size
			}
			run.end = (page + 1) * size
		}
		if run.end != 0 {
			yield(run, nil)
		}
	}
}

func (s *search) inSpan(used span) error {
	if s.buffer == nil {
		s.buffer = make([]byte, chunkSize)
	}
	n, _ := s.memory.ReadAt(s.buffer[:used.end-used.start], int64(used.start)) // it fails at a guard page
	chunk := s.buffer[:n]
	for at := 0; at+wordSize <= len(chunk); at += wordSize {
		word := binary.NativeEndian.Uint64(chunk[at:])
		if word != openSSLAnchor && word != gnuTLSAnchor {
			continue
		}
		anchor := int64(used.start) + int64(at)
		window := s.windowAt(chunk, at, anchor)
		found := recognize(window, s.pid)
		s.unsafe = cmp.Or(s.unsafe, found.unsafe, arc4random(window, anchor))
		if err := s.overwrite(anchor, found); err != nil {
			return err
		}
	}
	return nil
}

// windowAt returns the bytes around an anchor. Those that the process cannot read are zeros.
func (s *search) windowAt(chunk []byte, at int, anchor int64) *window {
	if at >= before && at+after <= len(chunk) {
		return (*window)(chunk[at-before : at+after])
	}
	w := new(window)
	_, _ = s.memory.ReadAt(w[:before], anchor-before)
	_, _ = s.memory.ReadAt(w[before:], anchor)
	return w
}

func (s *search) overwrite(anchor int64, found generator) error {
	for _, offset := range found.records {
		if s.generators++; s.generators > maxGenerators {
			s.unsafe = cmp.Or(s.unsafe, "too many generators")
			return nil
		}
		if _, err := s.memory.WriteAt(binary.NativeEndian.AppendUint32(nil, noProcess), anchor+offset); err != nil {
			return err
		}
	}
	return nil
}
