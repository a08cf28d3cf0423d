package nft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Layout tells from the name of an object to which part it belongs. Unknown names and base chains belong to Main.
type Layout interface {
	// PartOf returns the part of a chain or set.
	PartOf(t Table, name string) string
	// PartOfElement returns the part of an element.
	PartOfElement(t Table, set, key string) string
	// PartOfCounter returns the part of a counter.
	PartOfCounter(t Table, name string) string
}

// Writer holds the wanted content of tables. It works in the network namespace of its first call, and is safe for
// concurrent use.
type Writer struct {
	layout Layout

	mu               sync.Mutex
	requests, events *socket   // nil: not connected; they stay open, because closing one waits for an RCU grace period
	readers          []*socket // unused ones, for Elements
	tables           map[Table]*table
	wake             func() // of Watch; nil: none
}

// NewWriter returns a Writer that has no tables yet.
func NewWriter(layout Layout) *Writer { return &Writer{layout: layout, tables: map[Table]*table{}} }

func (w *Writer) connect() error {
	if w.events != nil {
		return nil
	}
	requests, err := openSocket(0)
	if err != nil {
		return err
	}
	events, err := openSocket(1 << (unix.NFNLGRP_NFTABLES - 1))
	if err != nil {
		return errors.Join(err, requests.file.Close())
	}
	if err := events.ignore(requests); err != nil {
		err = fmt.Errorf("cannot filter the events of nftables: %w", err)
		return errors.Join(err, requests.file.Close(), events.file.Close())
	}
	w.requests = requests
	w.events = events
	return nil
}

// table returns a table with all events applied. Until its first Put, it follows the kernel.
func (w *Writer) table(id Table) (*table, error) {
	if err := w.connect(); err != nil {
		return nil, err
	}
	w.readEvents()
	if t := w.tables[id]; t != nil {
		outdated := t.changed && len(t.stated) == 0
		if !outdated {
			return t, nil
		}
	}
	t := &table{id: id, socket: w.requests, layout: w.layout, stated: map[string]bool{}, counts: map[string]Count{}}
	if err := t.inherit(); err != nil {
		return nil, err
	}
	w.tables[id] = t
	return t, nil
}

// Put replaces parts of a table in one transaction, which holds only what differs. An empty part is removed. Parts that
// were never put keep the content that the kernel had at first. After an error, the previous parts remain.
func (w *Writer) Put(id Table, parts ...Part) (err error) {
	encoded := map[string]objects{}
	for _, p := range parts {
		if encoded[p.Name], err = p.encode(id); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	t, err := w.table(id)
	if err != nil {
		return err
	}
	return t.put(encoded, slices.ContainsFunc(parts, func(p Part) bool { return p.Expected }))
}

// Has reports whether a part has content, from Put or from an earlier process.
func (w *Writer) Has(id Table, part string) (bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t, err := w.table(id)
	if err != nil {
		return false, err
	}
	return len(t.parts[part]) > 0, nil
}

// Compare returns what other programs have changed. What Put or Count had to repair is included until its Repair is
// called. Compare reads a table once after each change, and otherwise makes one system call.
func (w *Writer) Compare() (all []Difference) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.events == nil {
		return nil
	}
	w.readEvents()
	for _, t := range w.tables {
		found := slices.Concat(t.compare(), t.repaired)
		if len(found) == 0 {
			continue
		}
		repair := sync.OnceValue(func() error { return w.repair(t) })
		all = append(all, t.summarize(found, repair)...)
	}
	// The guard in the bridge family comes first, because the other tables trust the source addresses.
	slices.SortStableFunc(all, func(a, b Difference) int { return cmp.Compare(a.Table.String(), b.Table.String()) })
	return all
}

func (w *Writer) repair(t *table) (err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readEvents()
	if t.changed {
		_, err = t.synchronize(false)
	}
	t.repaired = nil
	return err
}

// Watch calls wake when another program has changed one of the tables, until ctx ends. Wake must neither block nor call
// the Writer. Only one Watch may run at a time.
func (w *Writer) Watch(ctx context.Context, wake func()) error {
	w.mu.Lock()
	err := w.connect()
	w.wake = wake
	w.mu.Unlock()
	if err != nil {
		return err
	}
	file := w.events.file
	raw, err := file.SyscallConn()
	if err := errors.Join(err, file.SetReadDeadline(time.Time{})); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = file.SetReadDeadline(time.Now()) })()
	for ctx.Err() == nil {
		// The poller fails when the socket has lost events. The next read reports and clears that state.
		if raw.Read(func(uintptr) bool { w.poll(); return false }) != nil {
			w.poll()
			_ = wait.Sleep(ctx, time.Second)
		}
	}
	return nil
}

func (w *Writer) poll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.readEvents()
}

// readEvents marks the tables that other programs have written to. The kernel queues the events of a transaction before
// that returns, and reports the loss of any.
func (w *Writer) readEvents() {
	due := false
	lost := w.events.drain(func(m syscall.NetlinkMessage) {
		a := attributes(m.Data[headerSize:])
		t := w.tables[Table{nftables.TableFamily(m.Data[0]), a.text(unix.NFTA_TABLE_NAME)}]
		if t != nil && !t.isDynamic(m.Header.Type, a) {
			t.invalidate()
			due = true
		}
	})
	if lost != nil {
		for _, t := range w.tables {
			t.invalidate()
			due = true
		}
	}
	if due && w.wake != nil {
		w.wake()
	}
}

// isDynamic reports whether an event is about the elements of a dynamic set.
func (t *table) isDynamic(event uint16, a attributes) bool {
	if event != subsystem|unix.NFT_MSG_NEWSETELEM && event != subsystem|unix.NFT_MSG_DELSETELEM {
		return false
	}
	k := key{kind: setKind, name: a.text(unix.NFTA_SET_ELEM_LIST_SET)}
	return t.parts[t.partOf(k)][k].hasSetFlag(unix.NFT_SET_EVAL)
}
