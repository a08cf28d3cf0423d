package proc

import (
	"os"
	"strings"
	"testing"
)

func TestEqualMappingsAreParsedOnce(t *testing.T) {
	known := newKnownMappings()
	parse := func(text string) (all []*Mapping) {
		for line := range strings.SplitSeq(text, "\n") {
			if m, _ := known.lookUp([]byte(line)); m != nil {
				all = append(all, m)
			}
		}
		return all
	}
	first := parse("a0-b0 r--p 10 08:1f 7    /a  b\nb0-c0 rw-p 00 00:00 0 \ninvalid\n")
	second := parse("a0-b0 r--p 10 08:1f 7    /a  b (deleted)\nb0-c0 rw-p 00 00:00 0 \n")
	if len(first) != 2 || len(second) != 2 {
		t.Fatalf("got %d and %d mappings, want two each", len(first), len(second))
	}
	if want := (Mapping{0xa0, 0xb0, "r--p", "08:1f", "7", "/a  b"}); *first[0] != want {
		t.Errorf("got %+v, want %+v", *first[0], want)
	}
	if second[0].Name != "/a  b (deleted)" {
		t.Errorf("a mapping has the name of an earlier one: %q", second[0].Name)
	}
	if first[1] != second[1] {
		t.Error("equal mappings are stored twice")
	}
}

func TestReadLayoutsSkipsProcessesThatHaveExited(t *testing.T) {
	const exited = 1 << 30
	layouts := ReadLayoutsWithin(nil, []int{os.Getpid(), exited})
	if len(layouts[os.Getpid()]) == 0 || len(layouts[exited]) != 0 {
		t.Errorf("got %d and %d mappings", len(layouts[os.Getpid()]), len(layouts[exited]))
	}
}
