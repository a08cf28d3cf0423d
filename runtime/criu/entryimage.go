package criu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"google.golang.org/protobuf/encoding/protowire"
)

// entryImage is an image of CRIU that consists of two magic numbers and of messages, each preceded by its length.
type entryImage struct {
	file    string
	head    []byte
	entries [][]byte
	changed bool
}

// readEntryImage reads an image. One that does not exist has no entries: CRIU writes no empty images.
func readEntryImage(file string) (*entryImage, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(b) == 0 {
		return &entryImage{file: file}, nil
	}
	if err != nil {
		return nil, err
	}
	if len(b) < filesHead {
		return nil, fmt.Errorf("%s is truncated", file)
	}
	image := &entryImage{file: file, head: b[:filesHead:filesHead]}
	for rest := b[filesHead:]; len(rest) > 0; {
		if len(rest) < 4 || uint64(len(rest)-4) < uint64(binary.LittleEndian.Uint32(rest)) {
			return nil, fmt.Errorf("%s is truncated", file)
		}
		end := 4 + int(binary.LittleEndian.Uint32(rest))
		image.entries, rest = append(image.entries, rest[4:end]), rest[end:]
	}
	return image, nil
}

func (im *entryImage) set(i int, entry []byte) { im.entries[i], im.changed = entry, true }

func (im *entryImage) add(entry []byte) { im.entries, im.changed = append(im.entries, entry), true }

// write writes the image back if it was changed.
func (im *entryImage) write() error {
	if !im.changed {
		return nil
	}
	b := im.head
	for _, entry := range im.entries {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(entry))), entry...)
	}
	return os.WriteFile(im.file, b, 0o644)
}

// varintField returns a varint field of a message, or 0.
func varintField(message []byte, field protowire.Number) (v uint64) {
	eachField(message, func(number protowire.Number, kind protowire.Type, _, value []byte) bool {
		if number == field && kind == protowire.VarintType {
			v, _ = protowire.ConsumeVarint(value)
		}
		return true
	})
	return v
}

// bytesField returns a length-delimited field of a message, or nil.
func bytesField(message []byte, field protowire.Number) (v []byte) {
	within(message, field, func(b []byte) []byte { v = b; return nil })
	return v
}

// without returns a copy of a message that lacks a field.
func without(message []byte, field protowire.Number) (out []byte) {
	eachField(message, func(number protowire.Number, _ protowire.Type, whole, _ []byte) bool {
		if number != field {
			out = append(out, whole...)
		}
		return true
	})
	return out
}

// withBytes returns a copy of a message in which a length-delimited field has the value.
func withBytes(message []byte, field protowire.Number, value string) []byte {
	return protowire.AppendString(protowire.AppendTag(without(message, field), field, protowire.BytesType), value)
}

// withVarint returns a copy of a message in which a varint field has the value.
func withVarint(message []byte, field protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(without(message, field), field, protowire.VarintType), value)
}
