package session

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

const maxConcurrentExecs = 16

// execMany runs a command in several containers and prefixes the output with their names. It returns the first non-zero
// exit code.
func execMany(ctx context.Context, e *command.Env, cl *client.Client, names []string, x api.Exec) error {
	codes := make([]int, len(names))
	var all errgroup.Group
	all.SetLimit(maxConcurrentExecs)
	var writing sync.Mutex
	for i, name := range names {
		all.Go(func() error {
			out := &prefixWriter{w: e.Stdout, name: name, mu: &writing}
			errs := &prefixWriter{w: e.Stderr, name: name, mu: &writing}
			code, err := cl.Exec(ctx, name, x, client.Streams{Stdout: out, Stderr: errs})
			out.flush()
			errs.flush()
			codes[i] = code
			if err != nil {
				codes[i] = api.CodeOf(err).Exit()
				writing.Lock()
				defer writing.Unlock()
				e.PrintError(fmt.Errorf("%s: %w", name, err))
			}
			return nil
		})
	}
	_ = all.Wait() // none of them returns an error
	if ctx.Err() != nil {
		return ctx.Err()
	}
	first := 0
	failed := []string{}
	for i, code := range codes {
		if code == 0 {
			continue
		}
		if first == 0 {
			first = code
		}
		failed = append(failed, fmt.Sprintf("%s (%d)", names[i], code))
	}
	if first == 0 {
		// A program that waits for input, such as python, has exited silently.
		if e.IsTerminal(e.Stdin) && e.IsTerminal(e.Stderr) {
			e.Progressf("%s ran without input and has ended in %s", x.Args[0], view.Count(len(names), "container"))
		}
		return nil
	}
	e.Progressf("vzcluster: the command failed in %d of %d containers: %s", len(failed), len(names),
		strings.Join(failed, ", "))
	return command.ExitCode(first)
}

// maxLine limits how much of an unterminated line is buffered.
const maxLine = 64 << 10

// prefixWriter writes complete lines, each prefixed with a name.
type prefixWriter struct {
	w       io.Writer
	name    string
	mu      *sync.Mutex // shared by all writers
	partial []byte      // the unterminated last line
}

func (p *prefixWriter) Write(b []byte) (int, error) {
	p.partial = append(p.partial, b...)
	n := bytes.LastIndexByte(p.partial, '\n') + 1
	if n == 0 && len(p.partial) < maxLine {
		return len(b), nil
	}
	if n == 0 {
		n = len(p.partial)
	}
	lines := p.partial[:n]
	p.partial = bytes.Clone(p.partial[n:])
	return len(b), p.write(lines)
}

// flush writes the unterminated last line.
func (p *prefixWriter) flush() {
	if len(p.partial) > 0 {
		_ = p.write(p.partial) // fails only if the reader is gone
	}
}

func (p *prefixWriter) write(lines []byte) error {
	var out bytes.Buffer
	for line := range bytes.Lines(lines) {
		out.WriteString(p.name + ": ")
		out.Write(bytes.TrimSuffix(line, []byte("\n")))
		out.WriteByte('\n')
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, err := p.w.Write(out.Bytes())
	return err
}
