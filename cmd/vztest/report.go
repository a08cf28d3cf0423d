package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// event is a line of go test -json.
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// report prints the output of failed tests, and counts the results. A subtest counts like a test.
type report struct {
	out     io.Writer
	running map[testID][]string // the output so far
	seconds map[testID]float64  // of the tests that have ended
	passed  int
	failed  []testID
	skipped map[string]int // by reason

	everyTest bool // print a line for each test that passes or skips
}

func newReport(out io.Writer) *report {
	return &report{out: out, running: map[testID][]string{}, seconds: map[testID]float64{}, skipped: map[string]int{}}
}

var (
	logLine = regexp.MustCompile(`^\s+\w+\.go:\d+: (.*)`)
	// queueLine is logged by an end-to-end test, whose elapsed time includes its wait for a lab.
	queueLine = regexp.MustCompile(`^ran for ([\d.]+) s after its wait`)
)

// read handles the output of go test -json until it ends.
func (r *report) read(events io.Reader) error {
	lines := bufio.NewReader(events)
	for {
		line, err := lines.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil {
			r.handle(e)
		} else {
			fmt.Fprintf(r.out, "%s", line)
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

func (r *report) handle(e event) {
	id := testID{strings.TrimPrefix(e.Package, module), e.Test}
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			r.running[id] = append(r.running[id], e.Output)
		}
	case "pass", "fail", "skip":
		if id.name == "" {
			r.endPackage(id.dir, e)
		} else {
			r.endTest(id, e)
		}
	}
}

func (r *report) endTest(id testID, e event) {
	output := r.running[id]
	delete(r.running, id)

	r.seconds[id] = e.Elapsed
	lastMessage := "no reason was given"
	for _, line := range output {
		message := logLine.FindStringSubmatch(line)
		if message == nil {
			continue
		}
		if queued := queueLine.FindStringSubmatch(message[1]); queued != nil {
			r.seconds[id], _ = strconv.ParseFloat(queued[1], 64)
		} else {
			lastMessage = message[1]
		}
	}

	switch e.Action {
	case "skip":
		r.skipped[lastMessage]++
		if r.everyTest {
			fmt.Fprintf(r.out, "    %s\tskipped: %s\n", id.name, lastMessage)
		}
	case "fail":
		r.failed = append(r.failed, id)
		fmt.Fprint(r.out, strings.Join(output, ""))
	case "pass":
		r.passed++
		// Slow packages take minutes, and would show no progress otherwise.
		slow := r.everyTest || strings.HasPrefix(id.dir, endToEndDir)
		if slow && !strings.Contains(id.name, "/") {
			fmt.Fprintf(r.out, "    %s\t%.1fs\n", id.name, r.seconds[id])
		}
	}
}

// endPackage prints the output of unfinished tests too, because it holds the message of a panic or a timeout.
func (r *report) endPackage(dir string, e event) {
	failed := e.Action == "fail"
	for id, output := range r.running {
		if id.dir != dir {
			continue
		}
		delete(r.running, id)
		if failed {
			fmt.Fprint(r.out, strings.Join(output, ""))
		}
	}
	if !failed {
		fmt.Fprintf(r.out, "ok  \t%s\t%.1fs\n", dir, e.Elapsed)
		return
	}
	if !slices.ContainsFunc(r.failed, func(id testID) bool { return id.dir == dir }) {
		r.failed = append(r.failed, testID{dir: dir})
	}
}

// checkComplete returns an error unless each of the tests has reported a result.
func (r *report) checkComplete(tests []test) error {
	for _, t := range tests {
		if _, ended := r.seconds[t.testID]; !ended {
			return fmt.Errorf("%s in %s reported no result", t.name, t.dir)
		}
	}
	return nil
}

// writeTimes writes the seconds, the directory and the name of each test to a file, the slowest first.
func (r *report) writeTimes(file string) error {
	slowestFirst := func(a, b testID) int { return cmp.Compare(r.seconds[b], r.seconds[a]) }
	var text []byte
	for _, id := range slices.SortedFunc(maps.Keys(r.seconds), slowestFirst) {
		text = fmt.Appendf(text, "%.2f\t%s\t%s\n", r.seconds[id], id.dir, id.name)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o644)
}

func (r *report) summarize() {
	fmt.Fprintln(r.out)
	mostFirst := func(a, b string) int { return cmp.Or(r.skipped[b]-r.skipped[a], cmp.Compare(a, b)) }
	skipped := 0
	for _, reason := range slices.SortedFunc(maps.Keys(r.skipped), mostFirst) {
		fmt.Fprintf(r.out, "%4d skipped: %s\n", r.skipped[reason], reason)
		skipped += r.skipped[reason]
	}
	for _, id := range r.failed {
		fmt.Fprintf(r.out, "FAILED: ./%s %s\n", id.dir, id.name)
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", r.passed, len(r.failed), skipped)
}
