package local

import (
	"strings"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestFailedCopyNamesTheFullDisk(t *testing.T) {
	c := &cluster.Container{Spec: cluster.Spec{Limits: cluster.Limits{Disk: 1 << 30}, Mounts: []cluster.Mount{
		{Volume: "inner", Path: "/data/in", Size: 1 << 20},
		{Volume: "outer", Path: "/data", Size: 1 << 20},
		{Volume: "unlimited", Path: "/big"},
		{Source: "/srv", Path: "/mnt"},
	}}}
	for file, want := range map[string]string{
		"/data/in/file": "volume inner", "/data/input": "volume outer", "/database": "the container's disk is full",
		"/big/file": "disk of host1", "/mnt/file": "mounted on /mnt",
	} {
		if err := rpc.Explain("host1", blameDisk(c, file, syscall.ENOSPC)); !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %q, want %q", file, err, want)
		}
	}
}
