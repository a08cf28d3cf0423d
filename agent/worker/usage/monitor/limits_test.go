package monitor

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestLimitDescriptions(t *testing.T) {
	for _, c := range []struct {
		name           string
		held, failures int64
		want           string
	}{
		{"numproc", 1, 0, ""},
		{"numproc", 1, 1, "limit of 7 processes"},
		{"physpages", 0, 5, "hit its memory limit"},
		{runtime.BeanSoft, 0, 5, "raise --ram-soft"},
		{runtime.BeanCPU, 30, 9, ""},    // seldom
		{runtime.BeanCPU, 1000, 20, ""}, // a small part of the time
		{runtime.BeanCPU, 30, 20, "CPU limit"},
	} {
		got := describeHit(runtime.Bean{Name: c.name, Limit: 7}, c.held, c.failures)
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
	if space, files := describeDiskFull(runtime.ErrContainerDiskFull),
		describeDiskFull(runtime.ErrContainerInodes); !strings.Contains(space, "delete files") ||
		!strings.Contains(files, "out of inodes; raise --disk") {
		t.Errorf("a full disk is %q and %q", space, files)
	}
}

func TestOOMEventNamesLargeTmpfs(t *testing.T) {
	if got := describeShmem(runtime.Usage{Limit: 256 << 20, Shmem: 128 << 20}); !strings.Contains(got, "128 MiB") {
		t.Errorf("got %q", got)
	}
	if got := describeShmem(runtime.Usage{Limit: 256 << 20, Shmem: 1 << 20}); got != "" {
		t.Errorf("got %q", got)
	}
}
