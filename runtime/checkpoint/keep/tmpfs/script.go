package tmpfs

import (
	"bufio"
	"encoding/binary"
	"io"
)

// operation is the kind of a record in a pass. vz-tmpfs-builder.c has the same list.
type operation uint32

// Each comment names what the record holds. Paths are relative to the selected file system.
const (
	opEnd        operation = iota // nothing; it ends every pass
	opMount                       // the type as the path, options, device, minor number to get or 0
	opUnmount                     // device
	opSelect                      // device
	opConfigure                   // options, device
	opCreate                      // path, target of a symbolic link, mode, st_rdev, inode number or 0
	opRename                      // path, new path
	opLink                        // path, new path
	opRemove                      // path
	opTruncate                    // path, size
	opWrite                       // path, bytes, offset
	opAllocate                    // path, and the mode, offset and length of fallocate
	opAttributes                  // path, uid, gid, mode, atime and mtime; it removes the extended attributes
	opXattr                       // path, and a name and value that a zero byte separates
	opAdvance                     // the inode number up to which all are used up
)

// maxData is the most data that a record can hold, in bytes.
const maxData = 128 << 10

// script writes the records of a pass. A record begins with its operation and the lengths of its numbers, path and
// data. After an error nothing more is written.
type script struct {
	w       *bufio.Writer
	head    []byte
	written int64 // bytes
	err     error
}

func newScript(w io.Writer) *script { return &script{w: bufio.NewWriterSize(w, 2*maxData)} }

func (s *script) add(op operation, path string, data []byte, numbers ...int64) {
	s.head = s.head[:0]
	for _, n := range [...]int{int(op), len(numbers), len(path), len(data)} {
		s.head = binary.NativeEndian.AppendUint32(s.head, uint32(n))
	}
	for _, n := range numbers {
		s.head = binary.NativeEndian.AppendUint64(s.head, uint64(n))
	}
	s.head = append(s.head, path...)

	_, _ = s.w.Write(s.head) // the next Write repeats an error
	_, s.err = s.w.Write(data)
	s.written += int64(len(s.head) + len(data))
}

func (s *script) end() error {
	s.add(opEnd, "", nil)
	return s.w.Flush()
}
