package memory

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// PageRequest asks the source for consecutive pages of a process during post-copy. Page is the page number on the
// source.
type PageRequest struct {
	Space Space
	Page  uint64
	N     uint32
}

const (
	requestSize     = 20
	maxRequestPages = 64 // limits how long an urgent request waits behind another one
)

func (w PageRequest) Encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(w.Space))
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, w.Page), w.N)
}

func DecodePageRequest(b []byte) (PageRequest, error) {
	if len(b) < requestSize {
		return PageRequest{}, fmt.Errorf("%w: truncated page request", ErrProtocol)
	}
	w := PageRequest{Space(binary.BigEndian.Uint64(b)), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint32(b[16:])}
	validLength := w.N > 0 && w.N <= maxRequestPages
	if !w.Space.valid() || !validLength || w.Page > maxPage {
		return w, fmt.Errorf("%w: request for %d pages starting at page %#x", ErrProtocol, w.N, w.Page)
	}
	return w, nil
}

// PageSource replies to page requests from the memory of frozen processes.
type PageSource struct {
	send *Sender
	pids map[Space]int
	buf  []byte
}

// NewPageSource returns a PageSource for the given processes. Send knows which pages the target already has.
func NewPageSource(send *Sender, pids []int) (*PageSource, error) {
	a := &PageSource{send: send, pids: map[Space]int{}, buf: make([]byte, maxRequestPages*PageSize)}
	for _, pid := range pids {
		inside, err := insidePID(pid)
		if err != nil && !gone(err) {
			return nil, fmt.Errorf("failed to inspect process %s: %w", proc.Guest(pid), err)
		}
		if err == nil {
			a.pids[ProcessSpace(inside)] = pid
		}
	}
	return a, nil
}

// Reply returns the reply to a request: the request itself, followed by records for all of its pages.
func (a *PageSource) Reply(request []byte) ([]byte, error) {
	w, err := DecodePageRequest(request)
	if err != nil {
		return nil, err
	}
	pid := a.pids[w.Space]
	if pid == 0 {
		return nil, fmt.Errorf("%w: request for pages of space %#x, which is not a process", ErrProtocol,
			uint64(w.Space))
	}
	out := bytes.NewBuffer(w.Encode())
	err = readAll(pid, w.Page, uint64(w.N), a.buf, func(first uint64, data []byte) error {
		return a.send.Reply(out, w.Space, first, data)
	})
	if err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}
