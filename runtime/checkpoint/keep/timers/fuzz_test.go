package timers

import (
	"bytes"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// FuzzFiles parses arbitrary input as CRIU's image of open files and checks that FixImage is idempotent.
func FuzzFiles(f *testing.F) {
	head := imagefile.Files.Encode()
	f.Add(head)
	f.Add(append(head, 4, 0, 0, 0, 8, 17, 16, 1))
	f.Add([]byte("no image"))
	f.Fuzz(func(t *testing.T, image []byte) {
		out, err := fixed(t, image)
		if err != nil {
			return
		}
		if again, err := fixed(t, out); err != nil || !bytes.Equal(again, out) {
			t.Errorf("fixed twice: %x, %v", again, err)
		}
	})
}
