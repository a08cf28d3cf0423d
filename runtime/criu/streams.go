package criu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// With streamsExtension, CRIU writes the TCP connections without queued data to one image. Each of its records has the
// socket's inode number, the size of CRIU's message, and that message.
const (
	streamsExtension = "streams"
	streamsImage     = "vz-tcp-streams.img"
	streamRecord     = 128 // bytes
	streamMagic      = 0x51465506
	maxStreams       = 1 << 18
)

// splitStreams writes one image for each connection, as a CRIU without streamsExtension needs them (idempotent).
func splitStreams(images string) error {
	file := filepath.Join(images, streamsImage)
	if st, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil || st.Size()%streamRecord != 0 || st.Size() > maxStreams*streamRecord {
		return errors.Join(fmt.Errorf("the checkpoint has no usable %s", streamsImage), err)
	}
	records, err := os.ReadFile(file)
	if err != nil {
		return fmt.Errorf("failed to read the checkpoint's TCP connections: %w", err)
	}
	le := binary.LittleEndian
	for r := range slices.Chunk(records, streamRecord) {
		inode, size := le.Uint32(r), le.Uint32(r[4:])
		if size > streamRecord-8 {
			return fmt.Errorf("the checkpoint has no usable %s", streamsImage)
		}
		image := append(le.AppendUint32(le.AppendUint32(nil, commonMagic), streamMagic), r[4:8+size]...)
		if err := os.WriteFile(filepath.Join(images, fmt.Sprintf("tcp-stream-%x.img", inode)), image, 0o644); err != nil {
			return fmt.Errorf("failed to write the checkpoint's TCP connections: %w", err)
		}
	}
	return nil
}
