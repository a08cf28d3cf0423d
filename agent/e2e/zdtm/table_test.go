package zdtm

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const tablePath = "testdata/expected.txt"

// result is what became of a program in a checkpoint.
type result string

// The results that the table can expect.
const (
	passed   result = "pass"
	refused  result = "refused"  // with exit code 7, and the program passed afterwards
	harmless result = "harmless" // the program notices a difference that makes no real program go wrong
	leftOut  result = "left-out"
)

// The other results.
const (
	different  result = "different" // the operation succeeded, and the program did not pass
	failed     result = "failed"    // the preflight check agreed, and the operation failed
	damaged    result = "damaged"   // the operation was refused, and the program did not pass
	lost       result = "lost"      // the container was saved, and could not be resumed
	notStarted result = "not started"
)

// The marks of a program.
const (
	alone        = "alone"         // it changes or counts what the whole container has, or needs a short downtime
	memory       = "memory"        // it also runs with post-copy
	racy         = "racy"          // its check can fail without a checkpoint, so it is not read after a refusal
	sharedKernel = "shared-kernel" // its result comes from hosts that share a kernel, so it passes a suspend
)

// program is a row of the table.
type program struct {
	name   string // such as static/pipe00
	result result
	marks  []string
	reason string // of a refusal: words of the error
}

func (p program) has(mark string) bool { return slices.Contains(p.marks, mark) }

// expects reports whether the table allows an outcome.
func (p program) expects(o outcome) bool {
	return o.result == p.result && (o.result != refused || strings.Contains(o.said, p.reason))
}

func readTable(t *testing.T) []program {
	t.Helper()
	text, err := os.ReadFile(tablePath)
	testenv.Must(t, err)
	var table []program
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		p, err := parseRow(line)
		if err != nil {
			t.Fatalf("%s: %q: %v", tablePath, line, err)
		}
		table = append(table, p)
	}
	return table
}

func parseRow(line string) (program, error) {
	head, reason, _ := strings.Cut(line, ": ")
	words := strings.Fields(head)
	if len(words) < 2 {
		return program{}, errors.New("the row has no result")
	}
	p := program{name: words[0], result: result(words[1]), marks: words[2:], reason: reason}
	if !slices.Contains([]result{passed, refused, harmless, leftOut}, p.result) {
		return p, fmt.Errorf("the table cannot expect the result %q", p.result)
	}
	if (p.result == passed) != (reason == "") {
		return p, fmt.Errorf("each result except %s needs a reason", passed)
	}
	for _, mark := range p.marks {
		if !slices.Contains([]string{alone, memory, racy, sharedKernel}, mark) {
			return p, fmt.Errorf("there is no mark %q", mark)
		}
	}
	return p, nil
}

func TestDocumentShowsTheTable(t *testing.T) {
	table := readTable(t)
	var want strings.Builder
	want.WriteString("| Operation | Programs | Pass | Refused | Harmless difference |\n|---|--:|--:|--:|--:|\n")
	for _, m := range modes {
		programs := m.choose(table)
		counts := map[result]int{}
		for _, p := range programs {
			counts[p.result]++
		}
		fmt.Fprintf(&want, "| %s | %d | %d | %d | %d |\n",
			m.title, len(programs), counts[passed], counts[refused], counts[harmless])
	}
	document, err := os.ReadFile(testenv.Path("docs/software.md"))
	testenv.Must(t, err)
	if !strings.Contains(string(document), want.String()) {
		t.Errorf("docs/software.md does not match %s; it must have this table:\n%s", tablePath, &want)
	}
	for _, p := range table {
		_, base, _ := strings.Cut(p.name, "/")
		isException := p.result == refused || p.result == harmless
		if isException && !strings.Contains(string(document), "`"+base+"`") {
			t.Errorf("docs/software.md does not name %s, whose result is %s", base, p.result)
		}
	}
}
