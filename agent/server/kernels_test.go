package server

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestMixedKernels(t *testing.T) {
	const old = "MAP_DROPPABLE,SO_PASSRIGHTS"
	for lacks, want := range map[[2]cluster.KernelFeatures]bool{
		{"", "SO_PASSRIGHTS"}: false,
		{old, old}:            false,
		{"", old}:             true,
	} {
		hosts := []api.Host{
			{Alive: true, KernelLacks: lacks[0]},
			{Alive: true, KernelLacks: lacks[1]},
			{Alive: true, Witness: true},
		}
		if mixedKernels(hosts) != want {
			t.Errorf("kernels that lack %q are mixed: %t", lacks, !want)
		}
	}
}
