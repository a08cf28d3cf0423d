package state

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
)

// An upgraded agent replays the log that an earlier version wrote. Each entry must be accepted or refused as before, or
// CTIDs, addresses and owners would change. Never regenerate the log or its state after a release.
func TestReplayGoldenLog(t *testing.T) {
	log, err := os.ReadFile("testdata/replay.log")
	if err != nil {
		t.Fatal(err)
	}
	s := NewState()
	for line := range strings.Lines(string(log)) {
		outcome, entry, _ := strings.Cut(line, " ")
		number, body, _ := strings.Cut(entry, " ")
		kind, err := strconv.ParseUint(number, 10, 16)
		if err != nil {
			t.Fatal(err)
		}
		c, err := Decode(append(binary.BigEndian.AppendUint16(nil, uint16(kind)), body...))
		if err != nil {
			t.Fatal(err)
		}
		next, result, err := s.Apply(c)
		if created, ok := result.([]Created); ok {
			err = errors.Join(err, created[0].Err)
		}
		if (err == nil) != (outcome == "accepted") {
			t.Errorf("the entry was %s, but now returns %v\n%s", outcome, err, line)
		}
		s = next
	}
	old, err := os.ReadFile("testdata/replay.json")
	if err != nil {
		t.Fatal(err)
	}
	want, err := ReadState(bytes.NewReader(old)) // the file lacks fields that later versions add
	if err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, s), dump(t, want); got != want {
		t.Errorf("the log produces\n%s\nwant\n%s", got, want)
	}
}
