package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// ReadSecret reads one line from standard input. A terminal shows what as the prompt, and does not echo the line.
func (e *Env) ReadSecret(ctx context.Context, what string) (string, error) {
	read := func() ([]byte, error) { return readLine(io.LimitReader(e.Stdin, 4096)) }
	if f, ok := e.Stdin.(*os.File); ok && e.IsTerminal(f) {
		fd := int(f.Fd())
		if state, err := term.GetState(fd); err == nil {
			defer func() { _ = term.Restore(fd, state) }() // an interrupt leaves the echo off
		}
		fmt.Fprint(e.Stderr, what, ": ")
		defer e.Progressf("")
		read = func() ([]byte, error) { return term.ReadPassword(fd) }
	}
	var line []byte
	done := make(chan error, 1)
	go func() {
		var err error
		line, err = read()
		done <- err
	}()
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case err := <-done:
		if err != nil && err != io.EOF {
			return "", fmt.Errorf("failed to read the %s: %w", what, err)
		}
		return strings.TrimSpace(string(line)), nil
	}
}

// ReadNewPassword reads a password like ReadSecret. On a terminal, it asks twice.
func (e *Env) ReadNewPassword(ctx context.Context) (string, error) {
	password, err := e.ReadSecret(ctx, "New password")
	if err != nil || !e.IsTerminal(e.Stdin) {
		return password, err
	}
	again, err := e.ReadSecret(ctx, "Repeat the new password")
	if err == nil && again != password {
		err = errors.New("the two passwords differ; nothing was changed")
	}
	return password, err
}

// readLine reads nothing beyond the line, which leaves the next line for another secret.
func readLine(r io.Reader) (line []byte, err error) {
	for next := make([]byte, 1); ; line = append(line, next[0]) {
		if _, err := io.ReadFull(r, next); err != nil || next[0] == '\n' {
			return line, err
		}
	}
}
