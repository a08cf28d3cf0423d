package proc

import (
	"os"
	"strings"
	"testing"
)

func TestParseMapping(t *testing.T) {
	for line, want := range map[string]Mapping{
		"a0-b0 r-xs 10 08:1f 7    /a  b (deleted)\n": {0xa0, 0xb0, "r-xs", "08:1f", "7", "/a  b (deleted)"},
		"a0-b0 rw-p 00 00:00 0 \n":                   {0xa0, 0xb0, "rw-p", "00:00", "0", ""},
		"a0 rw-p 00 00:00 0\n":                       {},
		"a0-b0 rw-p\n":                               {},
		"Rss:   4 kB\n":                              {},
	} {
		if got, ok := ParseMapping(line); got != want || ok != (want != Mapping{}) {
			t.Errorf("%q: got %+v, %t", line, got, ok)
		}
	}

	for line := range strings.Lines(Read(os.Getpid(), "maps")) {
		if _, ok := ParseMapping(line); !ok {
			t.Errorf("failed to parse %q", line)
		}
	}
}
