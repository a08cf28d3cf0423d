package engine

import (
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// The last runlevel that sysvinit writes to wtmp distinguishes a reboot from a halt. Records before the last boot are
// ignored.
func TestLastRunlevel(t *testing.T) {
	record := func(kind, level byte) []byte {
		r := make([]byte, wtmpSize)
		r[0], r[4], r[5] = kind, level, '2'
		return r
	}
	const process = 8
	up, down := slices.Concat(record(wtmpBoot, 0), record(wtmpRunlevel, '2')), slices.Concat(record(wtmpRunlevel, '6'),
		record(process, 9))
	for want, wtmp := range map[runtime.ExitReason][][]byte{
		runtime.Rebooted: {slices.Concat(up, down), slices.Concat(up, down)[100:]},
		runtime.Halted:   {slices.Concat(up, down, up, record(wtmpRunlevel, '0'))},
		"": {
			nil, make([]byte, 5), up, slices.Concat(up, down, up), slices.Concat(up, down, record(wtmpBoot, 0)),
		},
	} {
		for i, b := range wtmp {
			if got := lastRunlevel(b); got != want {
				t.Errorf("%d: it %q, want %q", i, got, want)
			}
		}
	}
}
