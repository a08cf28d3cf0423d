package proc

import (
	"os"
	"strings"
	"testing"
)

func TestSystemdLibrary(t *testing.T) {
	for maps, want := range map[string]string{
		"7f0 r-xp 0 00:1 7 /usr/lib/x86_64-linux-gnu/systemd/libsystemd-core-257.so\n": "257",
		"7f0 r-xp 0 00:1 7 /usr/lib/systemd/libsystemd-core-258.1-1.fc43.so\n":         "258",
		"7f0 r-xp 0 00:1 7 /usr/lib/x86_64-linux-gnu/libsystemd.so.0.40.0\n":           "",
	} {
		got := systemdLibrary.FindStringSubmatch(maps)
		if want == "" && got != nil || want != "" && (got == nil || got[1] != want) {
			t.Errorf("%q is %q, not %q", maps, got, want)
		}
	}
	if SystemdVersion(os.Getpid()) != 0 {
		t.Error("this test is taken for systemd")
	}
}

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
