package cluster

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestEventTextIsCleaned(t *testing.T) {
	e := TimelineEvent{Message: "a\nb\r\x1b[2J\u202e\u2028\u0085", Detail: strings.Repeat("é", 1000) + "\xff"}.Clean()
	if e.Message != "a?b??[2J???" || len(e.Detail) > MaxEventText || !utf8.ValidString(e.Detail) {
		t.Errorf("got %q and %q", e.Message, e.Detail)
	}
}
