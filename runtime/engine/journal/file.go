package journal

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Offsets and values of https://systemd.io/JOURNAL_FILE_FORMAT.
const (
	signature        = "LPKSHHRH"
	headerFlags      = 12
	headerBoot       = 56
	headerFieldTable = 120 // followed by its size
	headerLastTime   = 200
	headerSize       = 208
	flagCompact      = 1 << 4

	objectFlags = 1 // not zero: compressed
	objectSize  = 8

	fieldNext      = 24
	fieldFirstData = 32
	fieldName      = 40

	dataNext       = 32 // of the same field
	dataFirstEntry = 40
	dataArray      = 48
	dataPayload    = 64

	entryTime  = 32
	entryBoot  = 40
	entryItems = 64

	arrayNext  = 16
	arrayItems = 24

	idSize     = 16
	bucketSize = 16
)

// maxObject is the number of bytes that are read of an object other than an array.
const maxObject = 1024

// file reads one journal file. What it cannot read counts as zeros, and the offset 0 ends every list.
type file struct {
	*search
	r       io.ReaderAt
	compact bool // it has offsets of 4 bytes
}

// record is a part of a file.
type record []byte

func (r record) from(offset int) record { return r[min(offset, len(r)):] }

func (r record) number(offset int) uint64 {
	var b [8]byte
	copy(b[:], r.from(offset))
	return binary.LittleEndian.Uint64(b[:])
}

// read counts a large read as several, so that maxReads also bounds the memory of a list of entries.
func (f *file) read(offset, size uint64) record {
	f.reads++
	if size > maxObject {
		f.reads += int(min(size/8, maxReads))
	}
	if f.exhausted() {
		return nil
	}
	b := make([]byte, size)
	n, _ := f.r.ReadAt(b, int64(offset)) // see file
	return b[:n]
}

func (f *file) object(offset uint64) record {
	r := f.read(offset, maxObject)
	return r[:min(uint64(len(r)), r.number(objectSize))]
}

// offsets decodes the items of an entry or an array. In a file that is not compact, each has size bytes.
func (f *file) offsets(items record, size int) (all []uint64) {
	if f.compact {
		size = 4
	}
	for item := range slices.Chunk(items, size) {
		if offset := item.number(0); offset != 0 {
			all = append(all, offset)
		}
	}
	return all
}

// payload returns the NAME=VALUE of a data object, or "" if it is compressed.
func (f *file) payload(data record) string {
	switch {
	case byte(data.number(objectFlags)) != 0:
		return ""
	case f.compact:
		return string(data.from(dataPayload + 8))
	}
	return string(data.from(dataPayload))
}

// collect adds the file's messages to the search.
func (f *file) collect() {
	header := f.read(0, headerSize)
	isNew := func(boot record, time uint64) bool { return bytes.HasPrefix(boot, f.boot) && time > f.after }
	if !bytes.HasPrefix(header, []byte(signature)) || !isNew(header.from(headerBoot), header.number(headerLastTime)) {
		return
	}
	f.compact = header.number(headerFlags)&flagCompact != 0

	data := f.findData(header, "SYSLOG_IDENTIFIER", "systemd")
	for _, offset := range slices.Backward(f.entries(data)) {
		entry := f.object(offset)
		if !isNew(entry.from(entryBoot), entry.number(entryTime)) {
			return
		}
		if line := f.format(entry); line != "" && !f.exhausted() {
			f.found = append(f.found, message{entry.number(entryTime), line})
			f.bytes += len(line)
		}
	}
}

// findField searches the whole table of field names. That table is small, and its hash depends on systemd's version.
func (f *file) findField(header record, name string) record {
	table := f.read(header.number(headerFieldTable), header.number(headerFieldTable+8))
	for bucket := range slices.Chunk(table, bucketSize) {
		for offset := bucket.number(0); offset != 0; {
			field := f.object(offset)
			if string(field.from(fieldName)) == name {
				return field
			}
			offset = field.number(fieldNext)
		}
	}
	return nil
}

func (f *file) findData(header record, name, value string) record {
	for offset := f.findField(header, name).number(fieldFirstData); offset != 0; {
		data := f.object(offset)
		if f.payload(data) == name+"="+value {
			return data
		}
		offset = data.number(dataNext)
	}
	return nil
}

// entries returns the offsets of the entries that have a data object, the oldest first.
func (f *file) entries(data record) []uint64 {
	all := []uint64{data.number(dataFirstEntry)}
	for offset := data.number(dataArray); offset != 0 && len(all) < maxReads; {
		array := f.read(offset, f.object(offset).number(objectSize))
		all = append(all, f.offsets(array.from(arrayItems), 8)...)
		offset = array.number(arrayNext)
	}
	return all
}

// format returns the line for an entry of PID 1, and otherwise "".
func (f *file) format(entry record) string {
	const daemonFacility = 3 << 3
	text := "(a long message; read it with journalctl)"
	priority := 6
	fromInit := false
	for _, offset := range f.offsets(entry.from(entryItems), 16) {
		name, value, _ := strings.Cut(f.payload(f.object(offset)), "=")
		switch {
		case name == "MESSAGE":
			text = value
		case name == "PRIORITY" && len(value) == 1:
			priority = int(value[0] & 7)
		case name == "_PID":
			fromInit = value == "1"
		}
	}
	if !fromInit {
		return ""
	}
	return fmt.Sprintf("<%d>systemd[1]: %s\n", daemonFacility|priority, text)
}
