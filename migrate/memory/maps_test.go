package memory

import (
	"slices"
	"testing"
)

func TestMappingsThatMergeAreReadOnce(t *testing.T) {
	got := parseMaps([]byte("1000-3000 rw-p 0 00:00 0\n1000-5000 rw-p 0 00:00 0\n4000-5000 rw-p 0 00:00 0\n"))
	if want := []region{{start: 0x1000, end: 0x3000}, {start: 0x3000, end: 0x5000, offset: 0x2000}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
