package criu

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// With streamsExtension, CRIU writes the TCP connections without queued data to one image. Each of its records has the
// socket's inode number, the size of CRIU's message, and that message.
const (
	streamsExtension = "streams"
	streamsImage     = "vz-tcp-streams.img"
	streamRecord     = 128 // bytes
	maxStreams       = 1 << 18
)

// splitStreams writes one image for each connection, as a CRIU without streamsExtension needs them (idempotent).
func splitStreams(images string) error {
	records, err := imagefile.Read(filepath.Join(images, streamsImage), maxStreams*streamRecord)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || len(records)%streamRecord != 0 {
		return cmp.Or(err, imagefile.Invalid(streamsImage))
	}
	for r := range slices.Chunk(records, streamRecord) {
		inode := binary.LittleEndian.Uint32(r)
		size := binary.LittleEndian.Uint32(r[4:])
		if size > streamRecord-8 {
			return imagefile.Invalid(streamsImage)
		}
		file := filepath.Join(images, fmt.Sprintf("tcp-stream-%x.img", inode))
		if err := imagefile.TCPStream.Write(file, r[8:8+size]); err != nil {
			return fmt.Errorf("failed to write the checkpoint's TCP connections: %w", err)
		}
	}
	return nil
}
