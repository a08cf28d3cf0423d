package cgroup

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestLoopRequestsCountOnce(t *testing.T) {
	var u runtime.Usage
	addDiskIO(&u, []runtime.DiskIO{{Device: "7:3", Written: 3, Read: 2}, {Device: "7:4", Written: 1}, {Device: "254:0", Written: 4}})
	if u.Written != 4 || u.Read != 2 {
		t.Errorf("%d bytes written and %d read, want 4 and 2", u.Written, u.Read)
	}
}
