package criu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// With streamsExtension, CRIU writes the TCP connections without queued data to one image. Each of its records has the
// socket's inode number, the size of CRIU's message, and that message.
const (
	streamsExtension = "streams"
	streamRecord     = 128 // bytes
	maxStreams       = 1 << 18
)

// streamsImage holds these records.
var streamsImage = checkpoint.File[[]byte]{
	Name:     "vz-tcp-streams.img",
	Limit:    maxStreams * streamRecord,
	Encoding: checkpoint.Bytes(),
	Validate: validateStreams,
}

func validateStreams(records []byte) error {
	if len(records)%streamRecord != 0 {
		return errors.New("its last record is incomplete")
	}
	for r := range slices.Chunk(records, streamRecord) {
		if binary.LittleEndian.Uint32(r[4:]) > streamRecord-8 {
			return errors.New("a message is larger than its record")
		}
	}
	return nil
}

// splitStreams writes one image for each connection, as a CRIU without streamsExtension needs them (idempotent).
func splitStreams(images string) error {
	records, err := streamsImage.Read(images)
	if err != nil {
		return err
	}
	for r := range slices.Chunk(records, streamRecord) {
		inode := binary.LittleEndian.Uint32(r)
		size := binary.LittleEndian.Uint32(r[4:])
		file := filepath.Join(images, fmt.Sprintf("tcp-stream-%x.img", inode))
		if err := imagefile.TCPStream.Write(file, r[8:8+size]); err != nil {
			return fmt.Errorf("failed to write the checkpoint's TCP connections: %w", err)
		}
	}
	return nil
}
