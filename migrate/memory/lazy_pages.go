package memory

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxMissing is the longest run of missing pages, 1 TiB.
const maxMissing = 1 << 28

// plan reads which pages CRIU has omitted from the images.
func (l *Lazy) plan() error {
	entries, err := fs.ReadDir(l.images.FS(), ".")
	if err != nil {
		return err
	}
	for _, e := range entries {
		name, ok := strings.CutPrefix(e.Name(), "pagemap-")
		pid, err := strconv.Atoi(strings.TrimSuffix(name, ".img"))
		if !ok || err != nil {
			continue
		}
		if err := l.planProcess(ProcessSpace(pid), e.Name()); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lazy) planProcess(space Space, name string) error {
	if !space.valid() {
		return fmt.Errorf("%w: %s does not belong to a process", ErrProtocol, name)
	}
	first := true
	end := uint64(0)
	return readImage(l.images, name, func(message []byte) error {
		if first { // the header
			first = false
			return nil
		}
		v, err := values(message)
		page := v[1] / PageSize
		n := v[5]
		if err != nil || v[4]&pePresent != 0 || v[4]&peLazy == 0 {
			return err
		}
		validStart := page >= end && page <= maxPage
		validLength := n > 0 && n <= maxMissing
		if !validStart || !validLength {
			return fmt.Errorf("%w: %d pages starting at page %#x", ErrProtocol, n, page)
		}
		end = page + n
		l.missing[space] = append(l.missing[space], gap{page, n, page})
		l.background = append(l.background, pageRange{space, page, n})
		return nil
	})
}

// Deliver applies a reply from the source.
func (l *Lazy) Deliver(reply []byte) error {
	w, err := DecodePageRequest(reply)
	if err != nil {
		return err
	}
	l.deliverMu.Lock()
	defer l.deliverMu.Unlock()
	in := bytes.NewReader(reply[requestSize:])
	next := w.Page
	end := w.Page + uint64(w.N)
	for next < end {
		r, err := readRecord(in)
		if err == nil && !r.answers(w, next) {
			err = io.ErrUnexpectedEOF
		}
		if err != nil {
			return fmt.Errorf("%w: reply does not match its request: %w", ErrProtocol, err)
		}
		data := l.data[:r.n*PageSize]
		if err := l.content(r, in, data); err != nil {
			return err
		}
		if err := l.install(r, data); err != nil {
			return fmt.Errorf("failed to write pages into a process: %w", err)
		}
		next += uint64(r.n)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.requested, w)
	if i := slices.Index(l.open, w); i >= 0 {
		l.open = slices.Delete(l.open, i, i+1)
	} else if i = slices.Index(l.repeated, w); i >= 0 {
		l.repeated = slices.Delete(l.repeated, i, i+1)
		return nil
	} else {
		return fmt.Errorf("%w: reply without a request", ErrProtocol)
	}
	l.timeout.Stop()
	if len(l.open) > 0 && !l.done() {
		l.timeout.Reset(l.Timeout)
	}
	l.change.Broadcast()
	return nil
}

// answers reports whether r continues the reply to w at the page next, and holds only requested pages.
func (r record) answers(w PageRequest, next uint64) bool {
	if r.kind == recOpen || r.space != w.Space {
		return false
	}
	return r.page == next && next+uint64(r.n) <= w.Page+uint64(w.N)
}

// content reads the page contents of a record into data.
func (l *Lazy) content(r record, in io.Reader, data []byte) error {
	switch r.kind {
	case recData:
		_, err := io.ReadFull(in, data)
		return err
	case recHave:
		return l.Store.read(r.space, r.page, data)
	case recCopy:
		return l.Store.read(r.from, r.page, data)
	}
	clear(data)
	return nil
}

// install puts pages into every process that lacks them.
func (l *Lazy) install(r record, data []byte) error {
	for {
		l.mu.Lock()
		var err error
		for _, p := range l.procs {
			if p.space == r.space && err == nil && !l.done() {
				err = p.install(r, data)
			}
		}
		l.mu.Unlock()
		if !errors.Is(err, errBusy) {
			return err
		}
		time.Sleep(busyRetry) // the process that changes its mappings continues once the lock is free
	}
}

// install puts the pages that p lacks into it.
func (p *lazyProcess) install(r record, data []byte) error {
	for _, g := range p.missing.of(r.page, r.page+uint64(r.n)) {
		for g.n > 0 {
			at := (g.origin - r.page) * PageSize
			n, err := p.put(g.page, data[at:at+g.n*PageSize])
			if errors.Is(err, unix.ESRCH) { // the process has exited
				p.missing = nil
				return nil
			}
			if err != nil {
				return err
			}
			p.missing.take(g.page, g.page+uint64(n))
			g = g.cut(g.page+uint64(n), g.page+g.n)
		}
	}
	return nil
}

// put installs a prefix of consecutive pages, which may span several mappings, and returns its length.
func (p *lazyProcess) put(page uint64, data []byte) (n int, err error) {
	n, err = p.fill(page*PageSize, data)
	if errors.Is(err, unix.ENOENT) && len(data) > PageSize {
		n, err = p.fill(page*PageSize, data[:PageSize])
	}
	if errors.Is(err, unix.EEXIST) {
		return 1, p.wake(page * PageSize)
	}
	if errors.Is(err, unix.ENOENT) && p.child { // not inherited (MADV_DONTFORK)
		return 1, nil
	}
	return n, err
}

// read reads pages that the rounds have stored.
func (s *Store) read(space Space, page uint64, data []byte) error {
	f := s.files[space]
	if f == nil {
		return fmt.Errorf("%w: space %#x was never sent", ErrProtocol, uint64(space))
	}
	if _, err := s.open(space); err != nil {
		return err
	}
	for len(data) > 0 {
		at := f.slots.get(page)
		if at == 0 {
			return fmt.Errorf("%w: page %#x of space %#x was never sent", ErrProtocol, page, uint64(space))
		}
		n := uint64(1)
		for n < uint64(len(data)/PageSize) && f.slots.get(page+n) == at+uint32(n) {
			n++
		}
		if err := readPages(f.file, at-1, data[:n*PageSize]); err != nil {
			return err
		}
		data = data[n*PageSize:]
		page += n
	}
	return nil
}

// lazySocket receives processes from CRIU. For each, CRIU sends the PID inside the container as four bytes, and then
// one byte with the userfaultfd. For a process that has exited it sends only a negative PID.
type lazySocket struct{ *net.UnixListener }

const (
	lazySocketName = "lazy-pages.socket" // in CRIU's working directory
	lazyEnd        = 0x52535446          // sent instead of a PID after the last process
)

// listenLazy creates the socket. It binds through /proc, because the directory's path may be too long for a socket
// address.
func listenLazy(dir *os.Root) (*lazySocket, error) {
	at, err := dir.Open(".")
	if err != nil {
		return nil, err
	}
	defer at.Close()
	_ = dir.Remove(lazySocketName)
	s, err := net.ListenUnix("unix",
		&net.UnixAddr{Name: fmt.Sprintf("/proc/self/fd/%d/%s", at.Fd(), lazySocketName), Net: "unix"})
	if err != nil {
		return nil, err
	}
	s.SetUnlinkOnClose(false) // removed with its directory
	return &lazySocket{s}, nil
}

func (s *lazySocket) close() error { return s.Close() }

// accept calls handed for each process, until CRIU has sent all or the socket is closed.
func (s *lazySocket) accept(handed func(pid, fd int) error) error {
	conn, err := s.AcceptUnix()
	if err != nil {
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		return err
	}
	defer conn.Close()
	for {
		var pid int32
		if err := binary.Read(conn, binary.NativeEndian, &pid); errors.Is(err, io.EOF) {
			return nil // CRIU has failed and reports the reason itself
		} else if err != nil {
			return err
		}
		if pid == lazyEnd {
			return nil
		}
		if pid <= 0 {
			continue
		}
		fd, err := receiveFD(conn)
		if err != nil {
			return err
		}
		if err := handed(int(pid), fd); err != nil {
			return err
		}
	}
}

func receiveFD(conn *net.UnixConn) (int, error) {
	buf := make([]byte, 1)
	oob := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := conn.ReadMsgUnix(buf, oob)
	if err != nil {
		return 0, err
	}
	msgs, err := unix.ParseSocketControlMessage(oob[:n])
	if err != nil || len(msgs) != 1 {
		return 0, errors.Join(errors.New("no file descriptor received"), err)
	}
	fds, err := unix.ParseUnixRights(&msgs[0])
	if err != nil || len(fds) != 1 {
		return 0, errors.Join(errors.New("no file descriptor received"), err)
	}
	return fds[0], nil
}
