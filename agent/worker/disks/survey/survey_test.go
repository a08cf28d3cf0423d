package survey

import (
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/scheduler"
)

func TestWhatACopyLacks(t *testing.T) {
	const mib, size = 1 << 20, 1 << 30
	old := runtime.ChangeMap{}.Completed(size, 1)
	written := old.With(runtime.Extents{{Start: 5 * mib, End: 8 * mib}}, 2)
	disks := []runtime.DiskContents{{Used: 100 * mib, Changes: written}, {Used: 50 * mib}}
	encode := func(m runtime.ChangeMap) []byte { return m.Delta(runtime.ChangeMap{}, size) }
	files := filesOf(disks, savedFiles{"": {Send: 7 * mib}}, []diskCopy{
		{Host: "layer only", Used: 100 * mib, Map: encode(old)},
		{Host: "both", Used: 100 * mib, Map: encode(written)},
		{Host: "both", Disk: 1, Used: 40 * mib},
		{Host: "unrelated map", Used: 100 * mib, Map: encode(runtime.ChangeMap{}.Completed(size, 3))},
		{Host: "damaged map", Used: 100 * mib, Map: []byte{1}},
		{Host: "unknown disk", Disk: 2, Used: mib},
	}, size)

	if files.Full.Send != 157*mib {
		t.Errorf("without a copy: %+v", files.Full)
	}
	for host, want := range map[string]scheduler.Transfer{
		"layer only":    {Send: 60 * mib},
		"both":          {Send: 17 * mib, Compare: 80 * mib},
		"unrelated map": {Send: 57 * mib, Compare: 200 * mib},
		"damaged map":   {Send: 57 * mib, Compare: 200 * mib},
		"unknown disk":  {},
	} {
		if got := files.Copies[host]; got != want {
			t.Errorf("%s: %+v, want %+v", host, got, want)
		}
	}
}

func TestCachedSnapshotCostsNothing(t *testing.T) {
	const size = 1 << 30
	tags := runtime.ChangeMap{}.Completed(size, 1)
	encoded := tags.Delta(runtime.ChangeMap{}, size)
	files := filesOf([]runtime.DiskContents{{Used: 100, Changes: tags}}, savedFiles{"a": {Send: 5, Compare: 190}},
		[]diskCopy{
			{Host: "has it", Used: 100, Map: encoded, Snapshots: []string{"a", "deleted"}},
			{Host: "lacks it", Used: 100, Map: encoded},
		}, size)
	for host, want := range map[string]scheduler.Transfer{"has it": {}, "lacks it": {Send: 5, Compare: 390}} {
		if got := files.Copies[host]; got != want {
			t.Errorf("%s: %+v, want %+v", host, got, want)
		}
	}
}
