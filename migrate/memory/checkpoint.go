package memory

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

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
		content = b[:size]
		b = b[size:]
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
