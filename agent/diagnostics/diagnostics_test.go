package diagnostics

import (
	"fmt"
	"strings"
	"testing"
)

func TestTailKeepsWholeRecentLines(t *testing.T) {
	var tail Tail
	for i := range 100_000 {
		fmt.Fprintf(&tail, "line %d\n", i)
	}
	if text := tail.String(); len(text) > 2*tailBytes || len(text) < tailBytes-20 ||
		!strings.HasPrefix(text, "line ") || !strings.HasSuffix(text, "line 99999\n") {
		t.Errorf("kept %d bytes that start with %.20q", len(text), text)
	}
}
