package memory

import (
	"fmt"
	"os"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// omitted sends the memory that CRIU leaves to the page server: the private mappings of tracked processes, and mapped
// segments. CRIU names whole ranges. Their unchanged pages cost one record per run. Mappings of files are not tracked,
// so all pages that a process has written in them are read.
type omitted struct {
	read *Reader
	send *Sender
	buf  []byte

	granted      Space // the current space, if CRIU may omit its pages
	pagemap, mem *os.File
	anonymous    extents // its private anonymous memory; nil until it is needed

	comparisons map[Space]*comparison // nil until CRIU opens the first space
	waiting     []omittedSegment      // they are sent when their comparison is done, so that the dump need not wait
}

type omittedSegment struct {
	space Space
	pages extent
}

// open starts a space and reports whether CRIU may omit its pages. Birth identifies a segment.
func (o *omitted) open(space Space, offered bool, birth uint64) bool {
	o.closeProcess()
	if offered && o.comparisons == nil {
		o.compare()
	}
	c := o.comparisons[space]
	switch {
	case c != nil && offered && c.birth == birth, offered && o.openProcess(o.read.processes[space]):
		o.granted = space
	case c != nil:
		<-c.done // it reads the hashes that the pages from CRIU will change
	}
	return o.granted == space
}

// compare starts to hash the segments. Nothing writes to them any more, because CRIU stops all processes before it
// opens a space. The freeze alone is not enough: CRIU lets them finish system calls and receive signals.
func (o *omitted) compare() {
	o.comparisons = map[Space]*comparison{}
	var runs []func()
	for space, s := range o.read.segments {
		s.remap()
		if s.mapped != nil {
			c := &comparison{segment: s, done: make(chan struct{})}
			sent := o.send.sent(space)
			o.comparisons[space] = c
			runs = append(runs, func() { c.run(sent, o.send.hash) })
		}
	}
	go func() {
		for _, run := range runs {
			run()
		}
	}()
}

// openProcess reports whether the changes of a process are known.
func (o *omitted) openProcess(p *running) bool {
	if !p.tracked() {
		return false
	}
	if started, err := startOf(p.pid); err != nil || started != p.started {
		return false // it has exited, and another process has its PID inside the container
	}
	var err error
	if o.pagemap, err = openPagemap(p.pid); err != nil {
		return false
	}
	if o.mem, err = openMemory(p.pid); err != nil {
		return false
	}
	isZombie := entries(o.pagemap, extent{0, 1}, func(_, _ uint64) {}) != nil
	return !isZombie && p.tracker.prepareLast(p.pid, o.pagemap) == nil
}

// pages handles an omitted range of the current space.
func (o *omitted) pages(e extent) error {
	space := o.granted
	if space.Shared() {
		o.waiting = append(o.waiting, omittedSegment{space, e})
		return nil
	}
	p := o.read.processes[space]
	var failed error
	err := p.scan(o.pagemap, e, true, func(e extent, changed bool) {
		switch {
		case failed != nil:
		case changed:
			failed = readFrozen(o.mem, e, o.buf, func(first uint64, data []byte) error {
				return o.sendChanged(p, first, data)
			})
		default: // only anonymous memory is tracked
			failed = o.send.Same(space, e.first, e.end-e.first, pePresent|peLazy)
		}
	})
	if err != nil {
		return fmt.Errorf("failed to find the changed pages of process %s: %w", proc.Guest(p.pid), err)
	}
	return failed
}

// checkAlive must follow the last range of a space. A scan finds no pages and no error in a process that was killed.
func (o *omitted) checkAlive() error {
	if o.granted == 0 || o.granted.Shared() {
		return nil
	}
	if err := entries(o.pagemap, extent{0, 1}, func(_, _ uint64) {}); err != nil {
		return fmt.Errorf("failed to find the changed pages of process %d: %w", o.granted.id(), err)
	}
	return nil
}

// minZeros is how many zero pages of one read are worth a look at the mappings during the downtime.
const minZeros = 16

// sendChanged sends changed pages of the current process. The target may leave out zero pages only if it is told that
// they are anonymous: in a mapping of a file, a missing page has the content of the file.
func (o *omitted) sendChanged(p *running, first uint64, data []byte) (err error) {
	if o.anonymous == nil && countZeros(data) >= minZeros {
		o.anonymous = anonymousMemory(p.pid)
	}
	o.anonymous.cut(extent{first, first + uint64(len(data)/PageSize)}, func(e extent, isAnonymous bool) {
		flags := byte(pePresent)
		if isAnonymous {
			flags |= peLazy
		}
		if err == nil {
			err = o.send.Pages(p.space, e.first, data[(e.first-first)*PageSize:(e.end-first)*PageSize], flags)
		}
	})
	return err
}

// anonymousMemory returns the private anonymous memory of a frozen process. The result is not nil.
func anonymousMemory(pid int) extents {
	found := extents{}
	regions, _ := readMaps(pid) // without them, the zero pages are kept
	for _, r := range regions {
		if !r.file {
			found.add(r.pages())
		}
	}
	return found
}

// sendSegments sends the omitted segments that are compared, or all of them. Call it only between spaces.
func (o *omitted) sendSegments(all bool) (err error) {
	o.waiting = slices.DeleteFunc(o.waiting, func(s omittedSegment) bool {
		c := o.comparisons[s.space]
		select {
		case <-c.done:
		default:
			if !all {
				return false
			}
		}
		if err == nil {
			err = c.send(o.send, s.space, s.pages, o.buf)
		}
		return true
	})
	return err
}

func (o *omitted) closeProcess() {
	o.pagemap.Close()
	o.mem.Close()
	o.granted = 0
	o.pagemap = nil
	o.mem = nil
	o.anonymous = nil
}

// close waits for the comparisons, so that the segments can be unmapped.
func (o *omitted) close() {
	o.closeProcess()
	for _, c := range o.comparisons {
		<-c.done
	}
}
