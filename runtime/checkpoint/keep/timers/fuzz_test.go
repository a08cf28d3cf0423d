package timers

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// FuzzFiles parses arbitrary input as CRIU's image of open files and checks that fixTimers is idempotent.
func FuzzFiles(f *testing.F) {
	head := imagefile.Files.Encode()
	f.Add(head)
	f.Add(append(head, 4, 0, 0, 0, 8, 17, 16, 1))
	f.Add([]byte("no image"))
	f.Fuzz(func(t *testing.T, image []byte) {
		out, _, err := fixTimers(image, 0)
		if err != nil {
			return
		}
		if _, changed, err := fixTimers(out, 0); err != nil || changed {
			t.Errorf("fixed twice: %v, %v", changed, err)
		}
	})
}
