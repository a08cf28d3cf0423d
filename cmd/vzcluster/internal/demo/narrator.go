package demo

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// narrator prints the demo's progress with the elapsed time.
type narrator struct {
	mu    sync.Mutex
	w     io.Writer
	start time.Time
	bold  bool // the writer is a terminal
}

func newNarrator(w io.Writer, terminal bool) *narrator {
	return &narrator{w: w, start: time.Now(), bold: terminal}
}

func (n *narrator) elapsed() time.Duration { return time.Since(n.start) }

// step prints the heading of a step.
func (n *narrator) step(i, of int, title string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	text := fmt.Sprintf("[%d/%d] %s", i, of, title)
	if n.bold {
		text = "\x1b[1m" + text + "\x1b[0m"
	}
	fmt.Fprintf(n.w, "\n%s\n", text)
}

// line prints an event.
func (n *narrator) line(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	fmt.Fprintf(n.w, "%6.1f s  %s\n", n.elapsed().Seconds(), fmt.Sprintf(format, args...))
}

// block prints a table below the last line.
func (n *narrator) block(text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for line := range strings.Lines(strings.TrimRight(text, "\n")) {
		fmt.Fprint(n.w, strings.TrimRight(strings.Repeat(" ", 10)+line, " \n"), "\n")
	}
}

// lineWriter calls emit for each complete, non-empty line.
type lineWriter struct {
	rest string
	emit func(string)
}

func (w *lineWriter) Write(p []byte) (int, error) {
	w.rest += string(p)
	for {
		line, rest, found := strings.Cut(w.rest, "\n")
		if !found {
			return len(p), nil
		}
		w.rest = rest
		if line = strings.TrimSpace(line); line != "" {
			w.emit(line)
		}
	}
}

// joinNames joins names as people do: a, b and c.
func joinNames(names []string) string {
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// lastLine returns the last line of a program's output, which usually holds its error.
func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return view.Dash(strings.TrimSpace(lines[len(lines)-1]))
}

// ago formats an age, such as "3 hours ago".
func ago(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return view.Count(int(d.Seconds()), "second") + " ago"
	case d < 2*time.Hour:
		return view.Count(int(d.Minutes()), "minute") + " ago"
	}
	return view.Count(int(d.Hours()), "hour") + " ago"
}
