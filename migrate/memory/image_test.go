package memory

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
)

func writeImage(t *testing.T, dir, name string, messages ...[]byte) {
	t.Helper()
	b := make([]byte, 8)
	for _, m := range messages {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(m))), m...)
	}
	must(t, os.WriteFile(filepath.Join(dir, name), b, 0o644))
}

// message builds a protobuf message from field numbers and values.
func message(numbers ...uint64) (b []byte) {
	for i := 0; i < len(numbers); i += 2 {
		b = field(b, int(numbers[i]), numbers[i+1])
	}
	return b
}
