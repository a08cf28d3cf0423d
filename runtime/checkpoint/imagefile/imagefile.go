// Package imagefile reads and edits CRIU's images, which hold protobuf messages. It keeps the fields that a caller does
// not name, and knows nothing of their meaning.
//
// The one rule for callers: a checkpoint may come from another host, so check every value that you read from it.
package imagefile

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Magic identifies a kind of image. An image consists of its magic numbers and of messages, each preceded by its
// length.
type Magic uint32

// The magic numbers in CRIU's magic.h.
const (
	Cgroup    Magic = 0x59383330
	Clocks    Magic = 0x43114433
	Core      Magic = 0x55053847
	Files     Magic = 0x56303138
	IDs       Magic = 0x54432030
	Inventory Magic = 0x58313116
	IPC       Magic = 0x53115007
	Memory    Magic = 0x57492820
	Mounts    Magic = 0x55563928
	Pagemap   Magic = 0x56084025
	Remap     Magic = 0x59133954
	UTS       Magic = 0x54473203
)

// FilesName is the name of the image of open files.
const FilesName = "files.img"

// Encode returns an image with these entries.
func (m Magic) Encode(entries ...Message) (b []byte) {
	if m != Inventory { // the only image without the common magic number
		b = binary.LittleEndian.AppendUint32(b, 0x54564319)
	}
	b = binary.LittleEndian.AppendUint32(b, uint32(m))
	for _, entry := range entries {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(entry))), entry...)
	}
	return b
}

// Decode returns the entries of an image. It reports false if the image is truncated or of another kind.
func (m Magic) Decode(image []byte) (entries []Message, ok bool) {
	rest, ok := bytes.CutPrefix(image, m.Encode())
	for ok && len(rest) > 0 {
		if len(rest) < 4 || uint64(len(rest)-4) < uint64(binary.LittleEndian.Uint32(rest)) {
			return nil, false
		}
		end := 4 + int(binary.LittleEndian.Uint32(rest))
		entries = append(entries, rest[4:end:end])
		rest = rest[end:]
	}
	return entries, ok
}

// DecodeOne is Decode for an image that must have exactly one entry.
func (m Magic) DecodeOne(image []byte) (Message, bool) {
	if entries, _ := m.Decode(image); len(entries) == 1 {
		return entries[0], true
	}
	return nil, false
}

// Invalid returns the error for a file that cannot be decoded.
func Invalid(file string) error {
	return fmt.Errorf("%s is not a valid CRIU image", filepath.Base(file))
}

// Read returns the contents of a file of at most limit bytes.
func Read(file string, limit int64) ([]byte, error) {
	if st, err := os.Stat(file); err != nil || st.Size() > limit {
		return nil, errors.Join(fmt.Errorf("the checkpoint has no usable %s", filepath.Base(file)), err)
	}
	return os.ReadFile(file)
}

// MaxEntry is the usual limit of one entry, in bytes. An entry lists all mappings of a process, or all watches of a
// descriptor.
const MaxEntry = 12 << 20

// Each calls visit for the entries of an image, until it fails. It fails at an entry of more than limit bytes.
func (m Magic) Each(file string, limit int64, visit func(Message) error) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	in := bufio.NewReader(f)
	head := make([]byte, len(m.Encode()))
	if _, err = io.ReadFull(in, head); err == io.EOF || !bytes.Equal(head, m.Encode()) {
		return Invalid(file)
	}
	for err == nil {
		var size uint32
		if err = binary.Read(in, binary.LittleEndian, &size); err == io.EOF {
			return nil
		}
		if int64(size) > limit {
			return budget.Exceeded("the watches or mappings in one entry of "+filepath.Base(file), limit)
		}
		entry := make(Message, size)
		if err == nil {
			_, err = io.ReadFull(in, entry)
		}
		if err == io.EOF || err == io.ErrUnexpectedEOF {
			return Invalid(file)
		}
		if err == nil {
			err = visit(entry)
		}
	}
	return err
}

// Replace replaces a file by an image with the entries that fill adds. Fill may read the old file.
func (m Magic) Replace(file string, fill func(add func(Message)) error) error {
	return atomicfile.WriteNoSync(file, 0o644, func(f io.Writer) error {
		out := bufio.NewWriter(f) // Flush reports the errors of all writes
		_, _ = out.Write(m.Encode())
		err := fill(func(entry Message) {
			_ = binary.Write(out, binary.LittleEndian, uint32(len(entry)))
			_, _ = out.Write(entry)
		})
		return cmp.Or(err, out.Flush())
	})
}

// ReadOne returns the only entry of an image.
func (m Magic) ReadOne(file string) (entry Message, _ error) {
	err := m.Each(file, MaxEntry, func(next Message) error {
		if entry != nil {
			return Invalid(file)
		}
		entry = next
		return nil
	})
	if err == nil && entry == nil {
		err = Invalid(file)
	}
	return entry, err
}

// Write writes an image with these entries.
func (m Magic) Write(file string, entries ...Message) error {
	return os.WriteFile(file, m.Encode(entries...), 0o644)
}
