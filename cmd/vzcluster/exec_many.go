package main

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
)

// execWidth is in how many containers a command runs at the same time.
const execWidth = 16

// execMany runs a command in several containers, whose output is told apart by their names. What it ends with is the code of
// the first that has another one than 0.
func (e *env) execMany(ctx context.Context, cl *client.Client, names []string, x api.Exec) error {
	codes := make([]int, len(names))
	var all errgroup.Group
	all.SetLimit(execWidth)
	var writing sync.Mutex
	for i, name := range names {
		all.Go(func() error {
			out, errs := &prefixed{to: e.stdout, name: name, writing: &writing}, &prefixed{to: e.stderr, name: name, writing: &writing}
			code, err := cl.Exec(ctx, name, x, client.Streams{Stdout: out, Stderr: errs})
			out.end()
			errs.end()
			if codes[i] = code; err != nil {
				codes[i] = api.CodeOf(err).Exit()
				writing.Lock()
				defer writing.Unlock()
				e.progress("vzcluster: %s: %v", name, err)
			}
			return nil
		})
	}
	_ = all.Wait() // none of them returns an error
	if ctx.Err() != nil {
		return ctx.Err()
	}
	first, failed := 0, []string{}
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
		return nil
	}
	e.progress("vzcluster: the command failed in %d of %d containers: %s", len(failed), len(names), strings.Join(failed, ", "))
	return exitCode(first)
}

// maxLine bounds how much of a line is kept back until its end comes.
const maxLine = 64 << 10

// prefixed writes whole lines, each behind a name.
type prefixed struct {
	to      io.Writer
	name    string
	writing *sync.Mutex // of all that write there
	rest    []byte      // of a line that has not ended
}

func (p *prefixed) Write(b []byte) (int, error) {
	p.rest = append(p.rest, b...)
	n := bytes.LastIndexByte(p.rest, '\n') + 1
	if n == 0 && len(p.rest) < maxLine {
		return len(b), nil
	}
	if n == 0 {
		n = len(p.rest)
	}
	lines := p.rest[:n]
	p.rest = bytes.Clone(p.rest[n:])
	return len(b), p.write(lines)
}

// end writes a last line that has no end of its own.
func (p *prefixed) end() {
	if len(p.rest) > 0 {
		_ = p.write(p.rest) // whoever read it has gone
	}
}

func (p *prefixed) write(lines []byte) error {
	var out bytes.Buffer
	for line := range bytes.Lines(lines) {
		out.WriteString(p.name + ": ")
		out.Write(bytes.TrimSuffix(line, []byte("\n")))
		out.WriteByte('\n')
	}
	p.writing.Lock()
	defer p.writing.Unlock()
	_, err := p.to.Write(out.Bytes())
	return err
}
