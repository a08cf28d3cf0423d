package local

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestBootLogContinuesInTheJournal(t *testing.T) {
	file, err := os.CreateTemp(t.TempDir(), "")
	if err == nil {
		_, err = file.WriteString("a\nb\n")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	open := func(journal string) *bootLog {
		read := func(at uint64) ([]byte, uint64) { return []byte(journal[at:]), uint64(len(journal)) }
		return &bootLog{file: file, journal: read}
	}
	for tail, want := range map[string]string{"0": "e\n", "1": "d\ne\n", "3": "b\nc\nd\ne\n"} {
		var got strings.Builder
		source, target := open("c\nd\n"), open("c\nd\ne\n")
		err := errors.Join(source.seekTail(tail), source.copyTo(&got),
			target.seek(source.offset()), target.copyTo(&got))
		if err != nil || got.String() != want {
			t.Errorf("the last %s lines and the next are %q, %v", tail, got.String(), err)
		}
	}
}

func TestPrioritiesAreRemovedAcrossWrites(t *testing.T) {
	const log = "<30>systemd[1]: Hello.\n<6 <7>x\n\n<12>\na <30>b\n<3"
	for size := range len(log) {
		var out strings.Builder
		w := &priorityFilter{w: &out}
		for chunk := range slices.Chunk([]byte(log), size+1) {
			_, _ = w.Write(chunk) // a Builder does not fail
		}
		if err := w.flush(); err != nil || out.String() != "systemd[1]: Hello.\n<6 <7>x\n\n\na <30>b\n<3" {
			t.Errorf("in writes of %d bytes: %q, %v", size+1, out.String(), err)
		}
	}
}
