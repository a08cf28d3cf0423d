// Package random keeps processes from repeating their random numbers when one checkpoint is restored several times.
//
// OpenSSL and GnuTLS keep their generators in memory. Each generator records the process that has seeded it, and takes
// a new seed from the kernel in any other, so that a child does not repeat its parent. Reseed overwrites that record in
// the saved memory. Each restored process then takes a new seed, and only the original continues with the old one.
//
// The one rule for callers: call Inspect while the process is frozen for its dump.
package random

import (
	"cmp"
	"context"
	"encoding/binary"
	"io"
	"iter"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

const (
	chunkSize = 256 << 10 // bytes that are read at once
	// maxGenerators bounds the writes to one process. A thread has up to four generators.
	maxGenerators = 1 << 16
	maxGcrypt     = 4 // copies of libgcrypt in one process that are examined
)

// Memory is the saved memory of a process, by address. What is not saved reads as zeros.
type Memory interface {
	io.ReaderAt
	io.WriterAt
	// Saved yields the start and the end of each range of saved pages.
	Saved() iter.Seq2[int64, int64]
}

// Process holds what Reseed must know about a process besides its memory.
type Process struct {
	pid    uint32 // in its namespace
	unsafe string
	gcrypt []span // the variables of libgcrypt
}

// span is a range of addresses.
type span struct{ start, end int64 }

// Inspect reads the mappings of a process.
func Inspect(pid int) Process {
	p := Process{pid: uint32(proc.Status(pid).InnerPID())}
	for m := range proc.Mappings(pid) {
		p.unsafe = cmp.Or(p.unsafe, unsafeLibrary(m.Name))
		if holdsGcrypt(m) && len(p.gcrypt) < maxGcrypt {
			p.gcrypt = append(p.gcrypt, span{int64(m.Start), int64(m.End)})
		}
	}
	return p
}

// Reseed makes the generators in the memory of a process take a new seed at their next use. It returns the name of a
// library whose generator it cannot reseed, or "" if it knows of none. It reads all of the memory.
func (p Process) Reseed(ctx context.Context, memory Memory) (unsafe string, _ error) {
	s := search{Process: p, memory: memory}
	for _, variables := range p.gcrypt {
		s.unsafe = cmp.Or(s.unsafe, s.gcryptNonces(variables))
	}
	buffer := make([]byte, chunkSize)
	for start, end := range memory.Saved() {
		for ; start < end; start += chunkSize {
			if err := context.Cause(ctx); err != nil {
				return "", err
			}
			if err := s.inChunk(buffer[:min(end-start, chunkSize)], start); err != nil {
				return "", err
			}
		}
	}
	return s.unsafe, nil
}

// search reads the memory of one process.
type search struct {
	Process
	memory     Memory
	generators int
}

func (s *search) inChunk(chunk []byte, start int64) error {
	if _, err := s.memory.ReadAt(chunk, start); err != nil {
		return err
	}
	for at := nextAnchor(chunk, 0); at >= 0; at = nextAnchor(chunk, at+wordSize) {
		anchor := start + int64(at)
		window, err := s.windowAt(chunk, at, anchor)
		if err != nil {
			return err
		}
		found := recognize(window, s.pid)
		s.unsafe = cmp.Or(s.unsafe, found.unsafe, arc4random(window, anchor))
		if err := s.overwrite(anchor, found); err != nil {
			return err
		}
	}
	return nil
}

// nextAnchor returns the offset of the first anchor from an offset on, or -1. All memory passes through it, so its
// first loop checks the bounds only once for four words.
func nextAnchor(chunk []byte, at int) int {
	isAnchor := func(b []byte) bool {
		word := binary.NativeEndian.Uint64(b)
		return word == openSSLAnchor || word == gnuTLSAnchor
	}
	const block = 4 * wordSize
	for ; at+block <= len(chunk); at += block {
		b := (*[block]byte)(chunk[at : at+block])
		if isAnchor(b[:]) || isAnchor(b[wordSize:]) || isAnchor(b[2*wordSize:]) || isAnchor(b[3*wordSize:]) {
			break
		}
	}
	for ; at+wordSize <= len(chunk); at += wordSize {
		if isAnchor(chunk[at:]) {
			return at
		}
	}
	return -1
}

// windowAt returns the bytes around an anchor.
func (s *search) windowAt(chunk []byte, at int, anchor int64) (*window, error) {
	if at >= before && at+after <= len(chunk) {
		return (*window)(chunk[at-before : at+after]), nil
	}
	w := new(window)
	_, err := s.memory.ReadAt(w[:], anchor-before)
	return w, err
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
