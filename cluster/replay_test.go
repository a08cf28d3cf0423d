package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"strconv"
	"strings"
	"testing"
)

// Agents that are upgraded replay the log of former versions: each entry must be accepted or refused as it was then, else CTIDs,
// addresses and owners are others. The log and its state were written by the version before ports led into overlays; never write them anew.
func TestReplayOfAnOldLog(t *testing.T) {
	log, err := os.ReadFile("testdata/replay.log")
	if err != nil {
		t.Fatal(err)
	}
	s := NewState()
	for line := range strings.Lines(string(log)) {
		verdict, entry, _ := strings.Cut(line, " ")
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
		if (err == nil) != (verdict == "accepted") {
			t.Errorf("it was %s, now: %v\n%s", verdict, err, line)
		}
		s = next
	}
	old, err := os.ReadFile("testdata/replay.json")
	if err != nil {
		t.Fatal(err)
	}
	want, err := ReadState(bytes.NewReader(old)) // what later versions add to a state is not in the file
	if err != nil {
		t.Fatal(err)
	}
	if got, want := dump(t, s), dump(t, want); got != want {
		t.Errorf("the log gives\n%s\nand gave\n%s", got, want)
	}
}
