package ploop

import (
	"bytes"
	"encoding/binary"
	"io"
	"path/filepath"
	"testing"
)

func FuzzDescriptor(f *testing.F) {
	f.Add([]byte(`<d><Disk_Parameters><Disk_size>8</Disk_size></Disk_Parameters><StorageData><Storage>
<Image><GUID>{a}</GUID><Type>Plain</Type><File>/vz/base</File></Image><Image><GUID>b</GUID><File>./top</File></Image>
</Storage></StorageData><Snapshots><TopGUID>b</TopGUID><Shot><GUID>b</GUID><ParentGUID>a</ParentGUID></Shot>
<Shot><GUID>a</GUID><ParentGUID>` + noParent + `</ParentGUID></Shot></Snapshots></d>`))
	f.Fuzz(func(t *testing.T, text []byte) {
		d, err := parseDescriptor(text)
		if err != nil {
			return
		}
		chain, err := d.chain("")
		if err == nil && (len(chain) == 0 || len(chain) > maxImages) {
			t.Errorf("the chain has %d images", len(chain))
		}
		for i, l := range chain {
			inDirectory := filepath.IsLocal(l.file) && filepath.Base(l.file) == l.file
			if !inDirectory || l.raw && i < len(chain)-1 {
				t.Errorf("image %d is %+v", i, l)
			}
		}
	})
}

// FuzzImages checks that a chain that is accepted can be read, and only from within its files.
func FuzzImages(f *testing.F) {
	seed := func(magic string, table ...uint32) []byte {
		h := header{Magic: [16]byte([]byte(magic)), ClusterSectors: 1, Entries: 40, Sectors: 40}
		b, _ := binary.Append(nil, binary.LittleEndian, h)
		b, _ = binary.Append(b, binary.LittleEndian, table)
		file := make([]byte, 3*sector)
		copy(file, b)
		copy(file[sector:], "EFI PART")
		return file
	}
	f.Add(seed(magicV2, 0, 1, 2), seed(magicV1, 2, 1), false)
	f.Add(seed(magicV1, 1), seed(magicV2), true)
	f.Fuzz(func(t *testing.T, top, base []byte, raw bool) {
		var images []*image
		for i, content := range [][]byte{top, base} {
			m := &image{file: io.NewSectionReader(bytes.NewReader(content), 0, int64(len(content)))}
			read := m.readHeader
			if raw && i == 1 {
				read = func() error { return m.readRaw(0) }
			}
			if read() != nil {
				return
			}
			images = append(images, m)
		}
		d, err := merge(t.Context(), images)
		if err != nil {
			return
		}
		for cluster, owner := range d.owners {
			if owner == 0 {
				continue
			}
			m := images[owner-1]
			start := int64(d.entries[cluster]) * m.unit
			if m.cluster != 0 && (start < headerSize || start+m.cluster > m.file.Size()) {
				t.Fatalf("cluster %d is at byte %d", cluster, start)
			}
		}
		if _, err := d.ReadAt(make([]byte, min(d.size, 1<<16)), 0); err != nil {
			t.Fatal(err)
		}
		if start, _, err := partition(d); err == nil {
			_ = checkType(d, start)
		}
	})
}
