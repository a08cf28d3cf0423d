package fstab

import "testing"

func TestParseLine(t *testing.T) {
	for _, line := range []string{"", "\n", "  # UUID=1 / ext4", "UUID=1 /"} {
		if e, ok := ParseLine(line); ok {
			t.Errorf("%q is the entry %+v", line, e)
		}
	}
	if e, _ := ParseLine("LABEL=a\t/srv/my\\040data/ xfs\n"); e.Path != "/srv/my data" || !e.NeedsHost() {
		t.Errorf("got %+v", e)
	}
}
