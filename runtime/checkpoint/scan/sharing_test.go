package scan

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func TestPrivateMappingOfMemfdIsNotInherited(t *testing.T) {
	for name, want := range map[string]uint64{"/srv/data": 0x9000, "/memfd:data (deleted)": 0} {
		m := &proc.Mapping{Start: 0x1000, End: 0x9000, Permissions: "rw-p", Device: "00:01", Inode: "7", Name: name}
		parent := addressSpace{mappings: []*proc.Mapping{m}}
		if got := parent.inheritedEnd(m, true); got != want {
			t.Errorf("%s is inherited up to %#x, want %#x", name, got, want)
		}
	}
}
