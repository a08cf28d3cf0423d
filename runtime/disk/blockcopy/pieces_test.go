package blockcopy

import (
	"os"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The second directory is a tmpfs, which like NFS does not show extents.
func TestPiecesHaveFewExtentsAndSpanHoles(t *testing.T) {
	const size, first, pages = 1 << 40, 1 << 30, 3 * fiemapBatch
	for _, top := range []string{t.TempDir(), "/dev/shm"} {
		f, err := os.CreateTemp(top, "pieces")
		testenv.Must(t, err)
		defer f.Close()
		testenv.Must(t, os.Remove(f.Name()), f.Truncate(size))
		var written []int64
		for n := range int64(pages) {
			written = append(written, first+n*blindPiece/fiemapBatch)
			_, err := f.WriteAt([]byte{1}, written[n])
			testenv.Must(t, err)
		}
		testenv.Must(t, f.Sync())

		for at, pieces := int64(0), 1; at < size; pieces++ {
			end := pieceEnd(f, runtime.Extent{Start: at, End: size})
			extents := 0
			for _, offset := range written {
				if at <= offset && offset < end {
					extents++
				}
			}
			if extents > fiemapBatch || pieces > 8 {
				t.Fatalf("in %s, piece %d from %d to %d has %d extents", top, pieces, at, end, extents)
			}
			at = end
		}
	}
}
