package proc

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Layouts holds the mappings of several processes, by PID and in the kernel's order. A process that has exited has
// none. Forked workers have mostly the same mappings, and share those values, which must not be changed.
type Layouts map[int][]*Mapping

// maxReaders limits the cores that one container's processes can occupy in the agent.
const maxReaders = 4

// ReadLayoutsWithin reads /proc/PID/maps of the processes concurrently, and charges the result to b. The kernel needs
// about a microsecond per mapping, and a server with many workers has 100,000, so callers should share the result.
func ReadLayoutsWithin(b *budget.Budget, pids []int) Layouts {
	layouts := make(Layouts, len(pids))
	known := newKnownMappings()
	var mu sync.Mutex // guards layouts and known
	Each(pids, func(pid int) {
		var all []*Mapping
		err := Lines(Path(pid, "maps"), func(line []byte) error {
			mu.Lock()
			m, cost := known.lookUp(bytes.TrimSuffix(line, []byte("\n")))
			mu.Unlock()
			if m != nil {
				all = append(all, m)
			}
			return b.Spend("the memory mappings", cost)
		})
		b.Note(err)
		if err != nil { // the process may have exited
			all = nil
		}

		mu.Lock()
		defer mu.Unlock()
		layouts[pid] = slices.Clone(all) // without spare capacity
	})
	return layouts
}

// Each calls read for every process, on several cores, and waits for all calls.
func Each[P any](processes []P, read func(P)) {
	var readers errgroup.Group
	readers.SetLimit(min(maxReaders, runtime.GOMAXPROCS(0)))
	for _, p := range processes {
		readers.Go(func() error {
			read(p)
			return nil
		})
	}
	_ = readers.Wait() // no call fails
}

// EachThread calls do for the numbers from 0 to count-1. It uses several cores if there are many. It returns one of the
// errors, after which some calls may be left out.
func EachThread(count int, do func(i int) error) error {
	const batch = 64
	run := func(first int) error {
		for i := first; i < min(first+batch, count); i++ {
			if err := do(i); err != nil {
				return err
			}
		}
		return nil
	}
	if count <= batch {
		return run(0)
	}
	var readers errgroup.Group
	readers.SetLimit(min(maxReaders, runtime.GOMAXPROCS(0)))
	for first := 0; first < count; first += batch {
		readers.Go(func() error { return run(first) })
	}
	return readers.Wait()
}

// The memory that a layout needs, in bytes.
const (
	pointerCost = 8
	mappingCost = 80
	textCost    = 64 // in addition to its length
)

// maxKnown limits the mappings that are remembered for sharing. Unrelated processes have none in common.
const maxKnown = 1 << 14

// knownMappings stores equal mappings and equal texts once. A name can have 4 KiB, which is far more than a mapping
// costs its container.
type knownMappings struct {
	byHead map[string]*Mapping // by the line up to the name
	texts  map[string]string
}

func newKnownMappings() knownMappings {
	return knownMappings{byHead: map[string]*Mapping{}, texts: map[string]string{}}
}

// lookUp returns the mapping of a line, or nil for an invalid line, and the bytes that it adds to the layouts.
func (k knownMappings) lookUp(line []byte) (_ *Mapping, cost int) {
	head, name := cutName(line)
	if m := k.byHead[string(head)]; m != nil && m.Name == string(name) {
		return m, pointerCost
	}
	key := string(head)
	m, ok := ParseMapping(key)
	if !ok {
		return nil, 0
	}

	m.Name = string(name)
	cost = pointerCost + mappingCost
	for _, text := range []*string{&m.Permissions, &m.Device, &m.Inode, &m.Name} {
		stored, known := k.texts[*text]
		if !known {
			stored = strings.Clone(*text)
			k.texts[stored] = stored
			cost += textCost + len(stored)
		}
		*text = stored
	}
	if len(k.byHead) == maxKnown {
		clear(k.byHead)
	}
	k.byHead[key] = &m
	return &m, cost
}

// cutName divides a line of a maps file after its five fixed fields.
func cutName(line []byte) (head, name []byte) {
	rest := line
	for range 5 {
		_, rest, _ = bytes.Cut(rest, []byte(" "))
	}
	return line[:len(line)-len(rest)], bytes.TrimLeft(rest, " ")
}
