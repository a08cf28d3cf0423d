package memory

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
)

// Magic numbers at the beginning of a pagemap image.
const (
	magicImage   = 0x54564319
	magicPagemap = 0x56084025
)

// peSlot is a flag that only a CRIU with our extension knows: the entry names its first slot in the pages file.
const peSlot = 1 << 6

// writePagemap writes the CRIU pagemap image of one space, for the pages file with the given number. Unless scattered
// is set, that file must have the runs in this order and without gaps.
func writePagemap(dir *os.Root, name string, pages uint32, list []slotRun, scattered bool) error {
	image := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, magicImage), magicPagemap)
	add := func(b []byte) { image = append(binary.LittleEndian.AppendUint32(image, uint32(len(b))), b...) }
	b := field(nil, 1, uint64(pages))
	add(b)
	for _, e := range list {
		slot := uint64(0) // in the page count of older CRIU versions, a required field
		if scattered {
			slot = uint64(e.at)
			e.flags = e.flags | peSlot
		}
		b = field(field(b[:0], 1, e.page*PageSize), 2, slot)
		b = field(field(b, 4, uint64(e.flags)), 5, uint64(e.n))
		add(b)
	}
	f, err := dir.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err == nil {
		_, err = f.Write(image)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("failed to write a pagemap: %w", err)
	}
	return nil
}

// field appends a varint field to a protobuf message.
func field(b []byte, number int, v uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(number)<<3), v)
}
