// Package diagnostics reads what a support bundle needs from one host: the agent's log, its configuration and the
// kernel's version. It works with and without a running agent.
//
// The one rule for callers: the results are unfiltered, so give them only to administrators.
package diagnostics

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"syscall"

	"github.com/goccy/go-yaml"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
)

// Kernel returns the release, version and architecture of the running kernel.
func Kernel() string {
	var u unix.Utsname
	_ = unix.Uname(&u) // cannot fail
	return unix.ByteSliceToString(u.Release[:]) + " " + unix.ByteSliceToString(u.Version[:]) + " " +
		unix.ByteSliceToString(u.Machine[:])
}

// Config returns cfg with the keys of agent.yaml.
func Config(cfg config.Config) (keys map[string]any) {
	text, _ := yaml.Marshal(cfg) // it has only plain values
	_ = yaml.Unmarshal(text, &keys)
	return keys
}

// Journal returns the last 10,000 lines of the agent's systemd unit. They include earlier runs and crashes.
func Journal(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "journalctl", "--unit=vzcluster", "--lines=10000", "--output=short-iso",
		"--quiet", "--no-pager").Output()
	if err != nil {
		return "", fmt.Errorf("failed to run journalctl: %w", err)
	}
	if len(out) == 0 {
		return "", errors.New("the journal has no entries of the unit vzcluster that this user may read")
	}
	return string(out), nil
}

// StreamID returns the device and inode of f in the format of systemd's JOURNAL_STREAM.
func StreamID(f *os.File) string {
	info, err := f.Stat()
	if err != nil {
		return ""
	}
	st := info.Sys().(*syscall.Stat_t)
	return fmt.Sprintf("%d:%d", st.Dev, st.Ino)
}

// tailBytes is the least amount of a long log that a Tail keeps. It keeps at most twice as much.
const tailBytes = 256 << 10

// Tail keeps the last lines that are written to it, for an agent without a journal. Its zero value is ready to use.
type Tail struct {
	mu    sync.Mutex
	lines []byte
}

// Write implements io.Writer.
func (t *Tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lines = append(t.lines, p...); len(t.lines) > 2*tailBytes {
		// Only whole lines are kept, because the start of a line tells the support bundle what to omit.
		_, rest, _ := bytes.Cut(t.lines[len(t.lines)-tailBytes:], []byte("\n"))
		t.lines = bytes.Clone(rest)
	}
	return len(p), nil
}

// String returns the lines.
func (t *Tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.lines)
}
