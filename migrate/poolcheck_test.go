package migrate

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestEachStoragePoolNeedsItsOwnSpace(t *testing.T) {
	o := SourceInfo{Host: "host1", Level: cluster.CurrentLevel, Disks: map[string]DiskNeed{
		"": {Files: 10, Snapshots: 10}, "data": {Files: 100, Snapshots: 200, Shared: 50},
	}}
	o.Need.Disk, o.Need.Saved, o.Need.Shared = 325, 215, 50 // with 5 bytes of saved memory
	for _, tc := range []struct {
		local int64
		pool  PoolInfo
		says  string
	}{
		{25, PoolInfo{Free: 300}, ""},
		{25, PoolInfo{Free: 250, SharesBlocks: true}, ""},
		{24, PoolInfo{Free: 1000}, "needs 25 of disk space"},
		{1000, PoolInfo{Free: 299}, "needs 300 in storage pool fast"},
		{1000, PoolInfo{Free: 300, Reserved: 150}, "needs 350 in storage pool fast"},
	} {
		tc.pool.Disks = []string{"data"}
		p := TargetInfo{Pools: map[string]*PoolInfo{"fast": &tc.pool}}
		p.Free.Disk = tc.local
		var said string
		for _, b := range CheckTarget(o, p) {
			said += b.What
		}
		if !strings.Contains(said, tc.says) || tc.says == "" && said != "" {
			t.Errorf("%+v: got %q", tc, said)
		}
	}
}

func TestMoveOutOfAFullDataDirectoryNeedsNoSpaceThere(t *testing.T) {
	o := SourceInfo{Host: "host1", Level: cluster.CurrentLevel, Disks: map[string]DiskNeed{"": {Files: 10}}}
	o.Need.Disk, o.Need.Saved = 15, 5
	p := TargetInfo{Host: "host1", Pools: map[string]*PoolInfo{"fast": {Disks: []string{""}, Free: 10}}}
	if found := CheckTarget(o, p); len(found) > 0 {
		t.Errorf("it is refused: %+v", found)
	}
}
