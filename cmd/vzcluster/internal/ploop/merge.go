package ploop

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
)

// merged is the disk that a chain of images gives.
type merged struct {
	images        []*image // the newest first
	size, cluster int64    // bytes

	// By cluster:
	owners  []uint8  // 1 + the index of the newest image that has it; 0: it holds zeros
	entries []uint32 // from the table of that image
}

// merge reads the tables of a chain, which starts with the newest image.
func merge(ctx context.Context, images []*image) (*merged, error) {
	top := images[0]
	d := &merged{images: images, size: top.size, cluster: top.cluster}
	if d.cluster == 0 {
		d.cluster = defaultCluster
	}
	for _, m := range images {
		if m.cluster != 0 && m.cluster != d.cluster {
			return nil, m.damaged("its clusters have another size than those of %s", top.name)
		}
		if m.size > maxClusters*d.cluster {
			return nil, fmt.Errorf("the image %s has more than %d clusters; %s", m.name, maxClusters, byHand)
		}
	}
	count := (d.size + d.cluster - 1) / d.cluster
	d.owners = make([]uint8, count)
	d.entries = make([]uint32, count)
	for i, m := range images {
		use := func(cluster int64, entry uint32) {
			if cluster < count && d.owners[cluster] == 0 {
				d.owners[cluster] = uint8(i + 1)
				d.entries[cluster] = entry
			}
		}
		if m.cluster == 0 {
			for cluster := int64(0); cluster*d.cluster < m.size; cluster++ {
				use(cluster, 0)
			}
		} else if err := m.readTable(use); err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// ReadAt implements io.ReaderAt.
func (d *merged) ReadAt(p []byte, at int64) (n int, err error) {
	for n < len(p) {
		if at < 0 || at >= d.size {
			return n, io.EOF
		}
		cluster := at / d.cluster
		length := min(int64(len(p)-n), d.cluster-at%d.cluster, d.size-at)
		part := p[n:][:length]
		clear(part)
		if owner := d.owners[cluster]; owner != 0 {
			m := d.images[owner-1]
			position := at
			if m.cluster != 0 {
				position = int64(d.entries[cluster])*m.unit + at%d.cluster
			}
			// A raw image may end within a cluster.
			if _, err := m.file.ReadAt(part, position); err != nil && !errors.Is(err, io.EOF) {
				return n, fmt.Errorf("failed to read the image %s: %w", m.name, err)
			}
		}
		n += len(part)
		at += length
	}
	return n, nil
}

// copyFileSystem returns a sparse temporary file with the file system of the disk.
func (d *merged) copyFileSystem(ctx context.Context) (*os.File, error) {
	start, end, err := partition(d)
	if err != nil {
		return nil, err
	}
	if end == 0 {
		end = d.size
	}
	if end > d.size {
		return nil, errors.New("the partition ends after the disk; " + copyAgain)
	}
	if err := checkType(d, start); err != nil {
		return nil, err
	}
	f, err := tempFile()
	if err != nil {
		return nil, err
	}
	if err := d.copyRange(ctx, f, start, end); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

func (d *merged) copyRange(ctx context.Context, to *os.File, start, end int64) error {
	if err := to.Truncate(end - start); err != nil {
		return fmt.Errorf("%s cannot hold a copy of the disk; set TMPDIR to another directory: %w", tempDir(), err)
	}
	buffer := make([]byte, defaultCluster)
	zeros := make([]byte, defaultCluster)
	for at := start; at < end && ctx.Err() == nil; {
		next := min(at+d.cluster-at%d.cluster, at+defaultCluster, end)
		if part := buffer[:next-at]; d.owners[at/d.cluster] != 0 {
			_, err := d.ReadAt(part, at)
			if err == nil && !bytes.Equal(part, zeros[:len(part)]) {
				_, err = to.WriteAt(part, at-start)
			}
			if err != nil {
				return err
			}
		}
		at = next
	}
	for _, m := range d.images {
		if m.changed() {
			return fmt.Errorf("the image %s was changed while it was read; stop the container first", m.name)
		}
	}
	return ctx.Err()
}

// partition returns the byte range of the only partition in a disk's GPT, or zeros if there is no GPT.
func partition(disk io.ReaderAt) (start, end int64, err error) {
	const entrySize, entries = 128, 128
	number := binary.LittleEndian.Uint64
	for _, unit := range []int64{sector, 4096} { // ploop uses the sector size of the old host's disk
		gpt := make([]byte, 80)
		if _, err := disk.ReadAt(gpt, unit); err != nil || string(gpt[:8]) != "EFI PART" {
			continue
		}
		table := make([]byte, entrySize*entries)
		_, err := disk.ReadAt(table, int64(number(gpt[72:]))*unit)
		first := number(table[32:])
		last := number(table[40:])
		if err != nil || first == 0 || first > last || last > maxSectors {
			return 0, 0, errors.New("the partition table is damaged; " + copyAgain)
		}
		if len(bytes.Trim(table[entrySize:], "\x00")) > 0 {
			return 0, 0, errors.New("the disk has several partitions, which is not supported; " + byHand)
		}
		return int64(first) * unit, int64(last+1) * unit, nil
	}
	return 0, 0, nil
}

// checkType fails unless an ext2, ext3 or ext4 file system begins at start.
func checkType(disk io.ReaderAt, start int64) error {
	const magicAt = 1024 + 56
	b := make([]byte, magicAt+2)
	switch _, err := disk.ReadAt(b, start); {
	case err != nil && !errors.Is(err, io.EOF):
		return err
	case string(b[:6]) == "LUKS\xba\xbe":
		return errEncrypted
	case string(b[:4]) == "XFSB":
		return errors.New("the disk holds XFS, which is not supported; " + byHand)
	case string(b[magicAt:]) != "\x53\xef":
		return errors.New("the disk holds no ext4 file system; " + copyAgain)
	}
	return nil
}
