package proc

import (
	"strconv"
	"strings"
	"testing"
)

// numberedStat returns a stat file in which each field after the state holds its own number.
func numberedStat() string {
	text := "1 (a) Z (b) S"
	for field := 4; field <= 52; field++ {
		text += " " + strconv.Itoa(field)
	}
	return text + "\n"
}

func TestParseStat(t *testing.T) {
	text := numberedStat()
	want := Stat{
		Name: "a) Z (b", State: "S", Parent: 4, Session: 6, HasTerminal: true, CPUTicks: 14 + 15, Threads: 20,
		Started: 22, CPU: 39, ExitStatus: 52,
	}
	if got, ok := ParseStat(text); !ok || got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	if got, _ := ParseStat(strings.Replace(text, " 7 8 9 ", " 0 8 4 ", 1)); got.HasTerminal || !got.Exiting {
		t.Errorf("an exiting process without a terminal: %+v", got)
	}

	for _, incomplete := range []string{"", ")(", "1 (a)", strings.TrimSuffix(text, " 52\n")} {
		if got, ok := ParseStat(incomplete); ok || got != (Stat{}) {
			t.Errorf("%q is parsed as %+v", incomplete, got)
		}
	}
}

func TestParsersDoNotAllocate(t *testing.T) {
	stat := numberedStat()
	allocations := testing.AllocsPerRun(100, func() {
		ParseStat(stat)
		ParseMapping("1000-2000 r-xp 00000000 08:01 7 /bin/sh\n")
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}
