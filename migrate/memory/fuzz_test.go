package memory

import (
	"bytes"
	"errors"
	"math"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// FuzzPass checks that a Store uses no more disk space than it has charged.
func FuzzPass(f *testing.F) {
	one, two := ProcessSpace(1), ProcessSpace(2)
	for _, rows := range [][]record{
		{{kind: recZero, n: 3, space: one, page: 1}, {kind: recCopy, n: 2, space: two, page: 1, from: one}},
		{{kind: recOpen, space: one}, {kind: recHave, n: 1, space: one, page: 5}},
		{{kind: recZero, n: 2, space: one, page: 1}, {kind: recPart, n: 1, parts: 5, space: one, page: 3}},
		{{kind: recPart, n: 2, parts: 1, space: one, page: 1}},
		{{kind: recZero, n: maxRun, space: one, page: maxPage - maxRun}, {kind: recZero, n: 1, space: one, page: 1}},
	} {
		var b bytes.Buffer
		for _, r := range rows {
			head := r.encode()
			b.Write(head[:])
		}
		f.Add(b.Bytes(), b.Bytes())
		f.Add([]byte{}, b.Bytes())
	}
	f.Fuzz(func(t *testing.T, first, last []byte) {
		const most = 1 << 20
		dir, left := t.TempDir(), int64(most)
		s, err := Open(dir, func(n int64) error {
			if left -= n; left < 0 {
				return errors.New("full")
			}
			return nil
		})
		must(t, err)
		defer s.Close()
		if s.Receive(bytes.NewReader(first), false) == nil {
			if s.Receive(bytes.NewReader(last), true) == nil && s.Receive(bytes.NewReader(first), false) == nil {
				t.Error("a pass after the last one was accepted")
			}
		}
		entries, err := os.ReadDir(dir)
		must(t, err)
		var all int64
		for _, e := range entries {
			st, err := e.Info()
			must(t, err)
			all += st.Size()
		}
		if all > 2*most {
			t.Errorf("it has %d bytes, and was allowed %d", all, most)
		}
	})
}

// FuzzReply delivers arbitrary replies to a Lazy.
func FuzzReply(f *testing.F) {
	ask := PageRequest{ProcessSpace(1), 16, 2}
	for _, r := range []record{
		{kind: recZero, n: 2, space: ask.Space, page: 16},
		{kind: recHave, n: 2, space: ask.Space, page: 16},
		{kind: recData, n: 2, space: ask.Space, page: 16},
	} {
		head := r.encode()
		f.Add(append(ask.Encode(), head[:]...))
		f.Add(append(append(ask.Encode(), head[:]...), make([]byte, 2*PageSize)...))
	}
	f.Fuzz(func(t *testing.T, reply []byte) {
		s, err := Open(t.TempDir(), free)
		must(t, err)
		defer s.Close()
		l := &Lazy{
			LazyConfig: LazyConfig{Store: s, Timeout: time.Hour}, data: make([]byte, maxRequestPages*PageSize),
			timeout: time.NewTimer(time.Hour),
		}
		l.change = sync.NewCond(&l.mu)
		if l.Deliver(reply) == nil {
			t.Error("a reply without a request was accepted")
		}
	})
}

// FuzzCheckpoint gives arbitrary images to Lazy.
func FuzzCheckpoint(f *testing.F) {
	image := func(messages ...[]byte) []byte {
		dir := f.TempDir()
		w := &testing.T{}
		writeImage(w, dir, "x", messages...)
		b, err := os.ReadFile(filepath.Join(dir, "x"))
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	f.Add(image(message(1, 1, 2, 0, 5, 1)), image(message(1, 1), message(1, 100*PageSize, 4, pePresent, 5, 50)))
	f.Add(image(message(1, 1, 2, 0, 5, 1)), image(message(1, 1), message(1, 100*PageSize, 4, peLazy, 5, 50)))
	f.Add(image(message(1, 1, 2, 1, 5, 1)),
		image(message(1, 1), message(1, math.MaxUint64, 4, peLazy, 5, math.MaxUint32)))
	f.Fuzz(func(t *testing.T, tree, pagemap []byte) {
		dir := t.TempDir()
		for name, b := range map[string][]byte{
			"pstree.img": tree, "pagemap-1.img": pagemap, "pages-1.img": make([]byte, 50*PageSize),
		} {
			must(t, os.WriteFile(filepath.Join(dir, name), b, 0o600))
		}
		root, err := os.OpenRoot(dir)
		must(t, err)
		defer root.Close()
		l := &Lazy{images: root, missing: map[Space]missing{}}
		_ = l.plan()
		entries, err := os.ReadDir(dir)
		must(t, err)
		for _, e := range entries {
			if st, err := e.Info(); err != nil || st.Size() > 1<<20 {
				t.Errorf("%s has %d bytes: %v", e.Name(), st.Size(), err)
			}
		}
	})
}
