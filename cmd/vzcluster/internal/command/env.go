// Package command is the framework that all vzcluster commands share. It parses the command line, connects to the
// agent, prints results and maps errors to exit codes.
//
// The one rule for callers: do all input and output through the Env, with data on Stdout and progress and errors on
// Stderr.
package command

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/term"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Env is a command's access to the outside world. Tests replace its fields.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Getenv         func(string) string
	IsTerminal     func(stream any) bool
	Columns        func(stream any) int // returns the width of a terminal, or 0 if it is unknown; may be nil
	Sleep          func(ctx context.Context, d time.Duration) error
	Hint           func(error) error // adds advice to an error before it is printed; may be nil

	project func() string // returns the project that the client has selected; nil without a client
	advisor Advisor       // of the running command
}

// NewEnv returns an Env with the given streams and the real environment, terminal and clock.
func NewEnv(stdin io.Reader, stdout, stderr io.Writer) *Env {
	return &Env{
		Stdin: stdin, Stdout: stdout, Stderr: stderr, Getenv: os.Getenv, IsTerminal: isTerminal, Columns: columns,
		Sleep: wait.Sleep,
	}
}

// Progressf prints a line to standard error, with control characters escaped.
func (e *Env) Progressf(format string, args ...any) {
	fmt.Fprintln(e.Stderr, api.PrintableLines(fmt.Sprintf(format, args...)))
}

// UntilHangup returns a context that ends when the terminal closes, unless the command runs under nohup.
func UntilHangup(ctx context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) {
		return context.WithCancel(ctx)
	}
	return signal.NotifyContext(ctx, syscall.SIGHUP)
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

func columns(stream any) int {
	f, ok := stream.(*os.File)
	if !ok {
		return 0
	}
	width, _, _ := term.GetSize(int(f.Fd())) // 0 on failure
	return max(width, 0)
}
