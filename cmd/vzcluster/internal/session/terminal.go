package session

import (
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/vzcluster/vzcluster/agent/api"
)

// terminal is the user's terminal in raw mode.
type terminal struct {
	fd      int
	saved   *term.State
	size    api.Resize
	resized chan api.Resize // closed by watch
	signals chan os.Signal
}

// inForeground reports whether this process may read a terminal. The kernel stops a background job that does.
func inForeground(stdin io.Reader) bool {
	f, ok := stdin.(*os.File)
	if !ok {
		return true
	}
	group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP)
	return err != nil || group == syscall.Getpgrp() // job control applies only to the controlling terminal
}

// rawTerminal switches a terminal to raw mode; close switches back.
func rawTerminal(stdin io.Reader) (*terminal, error) {
	f, ok := stdin.(*os.File)
	if !ok {
		return nil, fmt.Errorf("standard input is not a file")
	}
	t := &terminal{fd: int(f.Fd()), resized: make(chan api.Resize, 1), signals: make(chan os.Signal, 1)}
	t.size = t.currentSize()
	before, err := term.MakeRaw(t.fd)
	if err != nil {
		return nil, err
	}
	t.saved = before
	signal.Notify(t.signals, syscall.SIGWINCH)
	go t.watch()
	return t, nil
}

func (t *terminal) currentSize() api.Resize {
	cols, rows, err := term.GetSize(t.fd)
	if err != nil {
		return api.Resize{Rows: 24, Cols: 80}
	}
	return api.Resize{Rows: uint16(rows), Cols: uint16(cols)}
}

// watch sends size changes to resized and keeps only the latest unread one.
func (t *terminal) watch() {
	defer close(t.resized)
	for range t.signals {
		size := t.currentSize()
		select {
		case <-t.resized:
		default:
		}
		t.resized <- size
	}
}

func (t *terminal) close() {
	signal.Stop(t.signals)
	close(t.signals)
	_ = term.Restore(t.fd, t.saved)
}
