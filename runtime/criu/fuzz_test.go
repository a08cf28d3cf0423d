package criu

import (
	"encoding/binary"
	"testing"
)

// FuzzFiles reads anything as CRIU's image of open files; what was mended once is left as it is.
func FuzzFiles(f *testing.F) {
	head := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, commonMagic), filesMagic)
	f.Add(head)
	f.Add(append(head, 4, 0, 0, 0, 8, 17, 16, 1))
	f.Add([]byte("no image"))
	f.Fuzz(func(t *testing.T, image []byte) {
		out, _, err := fixTimers(image)
		if err != nil {
			return
		}
		if _, changed, err := fixTimers(out); err != nil || changed {
			t.Errorf("mended twice: %v, %v", changed, err)
		}
	})
}
