package blockcopy

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

type trimmedDisk struct{ runtime.DiskReader }

func (trimmedDisk) Size() int64 { return 1 << 40 }

func (trimmedDisk) Changes() (runtime.Changes, error) { return runtime.Changes{All: true}, nil }

func TestTrimOfALargeDiskSendsNoTerabyteOfZeros(t *testing.T) {
	m := senderMap{assumed: runtime.Extents{{End: 1 << 40}}}
	if c, err := m.changes(trimmedDisk{}, table{}.extents); !errors.Is(err, errTrimmed) {
		t.Errorf("it would send %d bytes: %v", c.Extents.Length(), err)
	}
}
