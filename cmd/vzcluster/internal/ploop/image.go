package ploop

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
)

// Sizes of the format, and bounds on what a header may ask for.
const (
	sector         = 512
	headerSize     = 64
	defaultCluster = 1 << 20
	maxCluster     = 64 << 20
	maxClusters    = 1 << 26 // of a disk; each takes 5 bytes of memory
	maxSectors     = maxClusters * defaultCluster / sector
)

// Values in the header.
const (
	magicV1        = "WithoutFreeSpace" // the table counts in sectors
	magicV2        = "WithouFreSpacExt" // the table counts in clusters
	closedV21      = 0x312e3276         // older programs write 0
	flagConverting = 2
)

// Disks that are refused by name.
var (
	errEncrypted = errors.New("the disk is encrypted, which is not supported; " + byHand)
	errQcow2     = errors.New("the disk has the format qcow2, which is not supported; " + byHand)
)

// header begins an expanded image. The table follows: for each cluster of the disk, 32 bits with its position in the
// file, or 0 if the image does not have it. All numbers are little-endian.
type header struct {
	Magic          [16]byte
	_              [12]byte // the type and the geometry
	ClusterSectors uint32
	Entries        uint32
	Sectors        uint64 // version 1 has only the lower half
	InUse          uint32
	_              uint32 // where the data starts
	Flags          uint32
	_              uint64 // where the bitmaps for backups are
}

// image is a file of a disk. Sizes are in bytes.
type image struct {
	name    string
	file    *io.SectionReader
	changed func() bool // since the file was opened

	size    int64 // of the disk when this image was the top
	cluster int64 // 0: a raw image
	unit    int64 // of the table
	inUse   bool
}

func (m *image) damaged(format string, args ...any) error {
	return fmt.Errorf("the image %s is damaged or truncated: %s; %s", m.name, fmt.Sprintf(format, args...), copyAgain)
}

// readRaw checks the length of a raw image. It is shorter than the disk if that has grown since the first snapshot.
func (m *image) readRaw(diskSize int64) error {
	m.size = m.file.Size()
	if _, end, err := partition(m.file); err == nil && end > 0 {
		diskSize = end
	}
	if m.size < diskSize || m.size > maxSectors*sector {
		return m.damaged("it has %d bytes instead of %d", m.size, diskSize)
	}
	return nil
}

// readHeader reads and checks the header of an expanded image.
func (m *image) readHeader() error {
	var h header
	if err := binary.Read(io.NewSectionReader(m.file, 0, headerSize), binary.LittleEndian, &h); err != nil {
		return m.damaged("its header cannot be read (%v)", err)
	}
	m.cluster = int64(h.ClusterSectors) * sector
	m.inUse = h.InUse != 0 && h.InUse != closedV21
	switch string(h.Magic[:]) {
	case magicV1:
		m.unit = sector
		h.Sectors = uint64(uint32(h.Sectors))
	case magicV2:
		m.unit = m.cluster
	default:
		if string(h.Magic[:4]) == "QFI\xfb" {
			return errQcow2
		}
		return m.damaged("it has no ploop header")
	}
	m.size = int64(h.Sectors) * sector
	switch {
	case h.Flags&flagConverting != 0:
		return m.damaged("a conversion of its format version was interrupted")
	case m.cluster == 0, m.cluster > maxCluster:
		return m.damaged("its clusters have %d bytes", m.cluster)
	case h.Sectors == 0, h.Sectors > maxSectors, m.clusters() > int64(h.Entries):
		return m.damaged("its table of %d entries does not suit its %d sectors", h.Entries, h.Sectors)
	}
	return nil
}

func (m *image) clusters() int64 { return (m.size + m.cluster - 1) / m.cluster }

// readTable calls use for each cluster that an expanded image has. It fails if one overlaps with the table or with
// another one, or is not completely in the file.
func (m *image) readTable(use func(cluster int64, entry uint32)) error {
	tableSize := 4 * m.clusters()
	table := bufio.NewReader(io.NewSectionReader(m.file, headerSize, tableSize))
	var entries []uint32
	raw := make([]byte, 4)
	for cluster := range m.clusters() {
		if _, err := io.ReadFull(table, raw); err != nil {
			return m.damaged("its table cannot be read (%v)", err)
		}
		if entry := binary.LittleEndian.Uint32(raw); entry != 0 {
			entries = append(entries, entry)
			use(cluster, entry)
		}
	}
	slices.Sort(entries)
	end := headerSize + tableSize
	for _, entry := range entries {
		start := int64(entry) * m.unit
		if start < end {
			return m.damaged("byte %d is used twice", start)
		}
		end = start + m.cluster
	}
	if end > m.file.Size() {
		return m.damaged("it has %d bytes, but its table needs %d", m.file.Size(), end)
	}
	return nil
}
