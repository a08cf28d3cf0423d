package memory

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// Commands of CRIU's page server protocol. Since CRIU 4.2 the layout is: command and flags, four unused bytes, page
// count, address, space.
const (
	psAdd        = 1
	psHole       = 2
	psOpen       = 3
	psOpen2      = 4
	psParent     = 5
	psAddFlags   = 6
	psClose      = 0x1023
	psForceClose = 0x1024

	psSize      = 32
	psFlagShift = 16

	// Our build of CRIU offers to omit memory when it opens a space; see vz-omit.h.
	psOmitOffer = 0x74696d6f
	psOmitGrant = 2
)

// Flags of pages in CRIU's images.
const (
	peParent  = 1 << 0
	peLazy    = 1 << 1 // private anonymous memory, whose zero pages the images may lack
	pePresent = 1 << 2
)

// pageServer receives pages from a dumping CRIU and sends them as the last pass. It never interrupts CRIU: after a send
// has failed, it discards the remaining pages and reports the failure at the end.
type pageServer struct {
	send   *Sender
	conn   io.ReadWriter
	in     *bufio.Reader
	buf    []byte
	failed error
	omit   omitted
}

// Serve calls the function Serve with r as the reader.
func (r *Reader) Serve(criu io.ReadWriter, send *Sender) error { return Serve(criu, send, r) }

// Serve acts as CRIU's page server on conn until the dump has sent all pages. Read, which may be nil, knows which pages
// are unchanged since the rounds.
func Serve(conn io.ReadWriter, send *Sender, read *Reader) error {
	buf := getBuffer()
	defer buf.release()
	p := &pageServer{send: send, conn: conn, in: bufio.NewReaderSize(conn, 16<<10), buf: buf[:]}
	p.omit = omitted{read: cmp.Or(read, NewReader(nil)), send: send, buf: buf[:]}
	defer p.omit.close()
	for {
		end, err := p.step()
		if err != nil {
			return errors.Join(p.failed, fmt.Errorf("failed to receive pages from criu: %w", err))
		}
		if end {
			return p.failed
		}
	}
}

// step answers one command.
func (p *pageServer) step() (end bool, err error) {
	var b [psSize]byte
	if _, err := io.ReadFull(p.in, b[:]); err != nil {
		return false, err
	}
	cmd := binary.NativeEndian.Uint32(b[:])
	pages := binary.NativeEndian.Uint64(b[8:])
	addr := binary.NativeEndian.Uint64(b[16:])
	space := Space(binary.NativeEndian.Uint64(b[24:]))
	switch cmd & (1<<psFlagShift - 1) {
	case psOpen, psOpen2:
		if !space.valid() {
			return false, fmt.Errorf("%w: space %#x; criu 4.2 or newer is needed", ErrProtocol, uint64(space))
		}
		return false, p.open(space, cmd == psOpen2, pages == psOmitOffer, addr)
	case psParent:
		_, err = p.conn.Write(make([]byte, 4)) // none
		return false, err
	case psAdd:
		return false, p.pages(space, addr, pages, pePresent)
	case psAddFlags:
		return false, p.pages(space, addr, pages, cmd>>psFlagShift)
	case psClose, psForceClose:
		p.try(p.omit.checkAlive)
		p.try(func() error { return p.omit.sendSegments(true) })
		status := int32(0)
		if p.failed != nil {
			status = -1
		}
		return true, binary.Write(p.conn, binary.NativeEndian, status)
	}
	return false, fmt.Errorf("%w: command %#x", ErrProtocol, cmd)
}

// open starts a space. If CRIU expects a reply, open tells it whether to omit the pages.
func (p *pageServer) open(space Space, reply, offered bool, birth uint64) error {
	p.try(p.omit.checkAlive)
	granted := p.omit.open(space, reply && offered, birth)
	if reply {
		answer := []byte{0}
		if granted {
			answer[0] = psOmitGrant
		}
		if _, err := p.conn.Write(answer); err != nil {
			return err
		}
	}
	p.try(func() error { return p.omit.sendSegments(false) })
	if !granted || !space.Shared() {
		p.try(func() error { return p.send.Open(space) })
	}
	return nil
}

func (p *pageServer) pages(space Space, addr, pages uint64, flags uint32) error {
	mayOmit := space == p.omit.granted && space.valid()
	if flags == peParent && addr%PageSize == 0 && mayOmit {
		p.try(func() error { return p.omit.pages(extent{addr / PageSize, addr/PageSize + pages}) })
		return nil
	}
	if flags&pePresent == 0 || flags&^(pePresent|peLazy) != 0 || addr%PageSize != 0 {
		return fmt.Errorf("%w: pages at %#x with flags %#x", ErrProtocol, addr, flags)
	}
	first := addr / PageSize
	for pages > 0 {
		n := min(pages, maxRun)
		buf := p.buf[:n*PageSize]
		if _, err := io.ReadFull(p.in, buf); err != nil {
			return err
		}
		p.try(func() error { return p.send.Pages(space, first, buf, byte(flags)) })
		first += n
		pages -= n
	}
	return nil
}

func (p *pageServer) try(do func() error) {
	if p.failed == nil {
		p.failed = do()
	}
}
