package proc

import (
	"bytes"
	"runtime"
	"sync"
	"unique"

	"golang.org/x/sync/errgroup"
)

// Layouts holds the mappings of several processes, by PID and in the kernel's order. A process that has exited has
// none. Forked workers have mostly the same mappings, and share those values, which must not be changed.
type Layouts map[int][]*Mapping

// maxReaders limits the cores that one container's processes can occupy in the agent.
const maxReaders = 4

// ReadLayouts reads /proc/PID/maps of the processes concurrently. The kernel needs about a microsecond per mapping, and
// a server with many workers has 100,000, so callers should share the result.
func ReadLayouts(pids []int) Layouts {
	layouts := make(Layouts, len(pids))
	known := knownMappings{}
	var mu sync.Mutex // guards layouts and known
	Each(pids, func(pid int) {
		buffer := textBuffers.Get().(*[]byte)
		defer textBuffers.Put(buffer)
		*buffer, _ = appendFile((*buffer)[:0], Path(pid, "maps")) // the process may have exited

		mu.Lock()
		defer mu.Unlock()
		layouts[pid] = known.parse(*buffer)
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

var textBuffers = sync.Pool{New: func() any { return new([]byte) }}

// knownMappings holds the mappings that were parsed, by their line up to the name.
type knownMappings map[string]*Mapping

// parse returns the mappings in the text of a maps file.
func (k knownMappings) parse(text []byte) []*Mapping {
	all := make([]*Mapping, 0, bytes.Count(text, []byte("\n")))
	for line := range bytes.Lines(text) {
		if m := k.lookUp(bytes.TrimSuffix(line, []byte("\n"))); m != nil {
			all = append(all, m)
		}
	}
	return all
}

// lookUp returns nil for an invalid line. Equal names are stored once: a name can have 4 KiB, which is far more than a
// mapping costs its container.
func (k knownMappings) lookUp(line []byte) *Mapping {
	head, name := cutName(line)
	if m := k[string(head)]; m != nil && m.Name == string(name) {
		return m
	}
	key := string(head)
	m, ok := ParseMapping(key)
	if !ok {
		return nil
	}
	m.Name = unique.Make(string(name)).Value()
	k[key] = &m
	return &m
}

// cutName divides a line of a maps file after its five fixed fields.
func cutName(line []byte) (head, name []byte) {
	rest := line
	for range 5 {
		_, rest, _ = bytes.Cut(rest, []byte(" "))
	}
	return line[:len(line)-len(rest)], bytes.TrimLeft(rest, " ")
}
