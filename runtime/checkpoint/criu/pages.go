package criu

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"

	"github.com/checkpoint-restore/go-criu/v8/rpc"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/socketpair"
)

// pageSocket is the connection over which a dumping CRIU sends pages to a page server. Every CRIU gets one, because it
// may start before it is known whether there will be a server.
type pageSocket struct {
	ours   net.Conn
	theirs *os.File   // CRIU's end, until CRIU has started
	served chan error // nil without a server
	broken bool       // set by end: serving failed, and not because CRIU had exited
}

// pageSocketBuffer is how many bytes CRIU may be ahead of the page server.
const pageSocketBuffer = 4 << 20

func newPageSocket() (*pageSocket, error) {
	conn, theirs, err := socketpair.New(unix.SOCK_STREAM)
	if err != nil {
		return nil, fmt.Errorf("failed to create the page socket: %w", err)
	}
	// A failure only slows the dump.
	_ = unix.SetsockoptInt(int(theirs.Fd()), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, pageSocketBuffer)
	return &pageSocket{ours: conn, theirs: theirs}, nil
}

// serve runs the page server in the background, unless it is nil.
func (p *pageSocket) serve(serve func(io.ReadWriter) error) {
	if serve == nil {
		return
	}
	p.served = make(chan error, 1)
	go func() { p.served <- serve(p.ours) }()
}

// option returns the CRIU option that names its end of the socket.
func (p *pageSocket) option() *rpc.CriuPageServerInfo {
	return &rpc.CriuPageServerInfo{Fd: new(int32(pagesFD))}
}

// configure passes the options of a dump that a request cannot express in a file. One is the size limit for deleted
// files, which has only 32 bits in a request. A lazy dump leaves out private memory, and CRIU then waits to be asked
// for it on its end of the page socket.
func configure(o *rpc.CriuOpts, images string, lazy bool) error {
	file := filepath.Join(images, "dump.conf")
	text := "ghost-limit 1048576G\n"
	if lazy {
		o.LazyPages = new(true)
		text = text + fmt.Sprintf("ps-socket %d\n", pagesFD)
	}
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		return fmt.Errorf("failed to write the criu configuration: %w", err)
	}
	o.ConfigFile = new(file)
	return nil
}

// end adds the page server's result to the result of a dump. Call it after CRIU has exited. An EOF after a failed dump
// is omitted, because it is only a consequence.
func (p *pageSocket) end(dumped error) error {
	defer p.ours.Close()
	if p.served == nil {
		return dumped
	}
	served := <-p.served
	p.broken = served != nil && !errors.Is(served, io.EOF) && !errors.Is(served, io.ErrUnexpectedEOF)
	if dumped != nil && errors.Is(served, io.EOF) {
		return dumped
	}
	return errors.Join(served, dumped)
}
