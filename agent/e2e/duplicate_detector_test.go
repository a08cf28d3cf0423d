package e2e

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// duplicateDetector continuously reads the heartbeats that a container's copies write on every host. It detects that
// two copies have run in three ways: the same beat has two times (same memory), a process wrote after its successor had
// started (same disk), or an older generation wrote after a newer one.
type duplicateDetector struct {
	files map[string]string // host -> file
	stop  func()
	ended chan struct{}

	mu     sync.Mutex
	read   map[string]int64
	beats  map[beatKey]int64 // -> time
	lives  map[int64]int64   // process -> its last beat
	copies map[uint64]*copySpan
	last   copySpan
	proofs []string
}

// beatKey identifies a heartbeat by its process and its number.
type beatKey struct{ life, number int64 }

// copySpan describes the heartbeats of the copy with one generation.
type copySpan struct {
	host        string
	generation  uint64
	first, last int64 // times
}

// detectDuplicates starts a detector. It sees a layer only while its host has it mounted.
func (k *kit) detectDuplicates(id int) *duplicateDetector {
	ctx, cancel := context.WithCancel(context.Background())
	w := &duplicateDetector{
		files: map[string]string{}, stop: cancel, ended: make(chan struct{}), read: map[string]int64{},
	}
	w.reset()
	go func() {
		defer close(w.ended)
		for ctx.Err() == nil {
			for _, host := range k.lab.Hosts() {
				pid, _ := k.lab.InitPID(host) // 0 if the host is powered off
				w.files[host] = fmt.Sprintf("/proc/%d/root/var/lib/vzcluster/containers/%d/layer/upper/var/log/beat",
					pid, id)
				w.poll(host)
			}
			select {
			case <-ctx.Done():
			case <-time.After(20 * time.Millisecond):
			}
		}
	}()
	k.t.Cleanup(func() { cancel(); <-w.ended })
	return w
}

// reset discards the heartbeats that were read so far.
func (w *duplicateDetector) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.beats, w.lives, w.copies, w.proofs = map[beatKey]int64{}, map[int64]int64{}, map[uint64]*copySpan{}, nil
}

// poll reads the heartbeats that a host's copy has written since the last poll.
func (w *duplicateDetector) poll(host string) {
	f, err := os.Open(w.files[host])
	if err != nil {
		w.read[host] = 0
		return
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return
	}
	if st.Size() < w.read[host] {
		w.read[host] = 0
	}
	b := make([]byte, st.Size()-w.read[host])
	n, _ := f.ReadAt(b, w.read[host])
	whole := strings.LastIndexByte(string(b[:n]), '\n') + 1
	w.read[host] += int64(whole)
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, line := range strings.Split(string(b[:whole]), "\n") {
		var k beatKey
		var by copySpan
		var sum uint32
		text := line[:max(0, strings.LastIndexByte(line, ' '))]
		n, _ := fmt.Sscanf(line, "%d %d %d %s %d %d", &k.life, &k.number, &by.first, &by.host, &by.generation, &sum)
		if n == 6 && sum == crc32.ChecksumIEEE([]byte(text)) { // otherwise the line is still being written
			w.recordBeat(host, k, by.first)
			w.recordWriter(by)
		}
	}
}

// recordBeat records a heartbeat. The caller holds the lock.
func (w *duplicateDetector) recordBeat(host string, k beatKey, at int64) {
	if before, seen := w.beats[k]; seen && before != at {
		w.proofs = append(w.proofs,
			fmt.Sprintf("beat %d was written at two times, %s apart, the later known copy on %s", k.number,
				time.Duration(at-before), host))
	}
	w.beats[k] = at
	w.lives[k.life] = max(w.lives[k.life], at)
	for life := range w.lives {
		if life > k.life && at > life {
			w.proofs = append(w.proofs,
				fmt.Sprintf("on %s the old process ran %s after the new one had begun", host, time.Duration(at-life)))
		}
		if life < k.life && w.lives[life] > k.life {
			w.proofs = append(w.proofs, fmt.Sprintf("on %s a new process had begun %s before the old one's end", host,
				time.Duration(w.lives[life]-k.life)))
		}
	}
}

// recordWriter records which copy wrote a heartbeat. The caller holds the lock.
func (w *duplicateDetector) recordWriter(by copySpan) {
	at := by.first
	if w.copies[by.generation] == nil {
		by.last = at
		w.copies[by.generation] = &by
	}
	c := w.copies[by.generation]
	if c.host != by.host {
		w.proofs = append(w.proofs, fmt.Sprintf("generation %d ran on %s and on %s", by.generation, c.host, by.host))
	}
	c.first, c.last = min(c.first, at), max(c.last, at)
	for older, o := range w.copies {
		for newer, n := range w.copies {
			if older < newer && o.last > n.first {
				w.proofs = append(w.proofs,
					fmt.Sprintf("generation %d ran on %s for %s concurrently with generation %d on %s",
						older, o.host, time.Duration(o.last-n.first), newer, n.host))
			}
		}
	}
	if at >= w.last.last {
		w.last = copySpan{host: by.host, generation: by.generation, first: at, last: at}
	}
}

// latest returns the host and generation of the last heartbeat.
func (w *duplicateDetector) latest() (host string, generation uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last.host, w.last.generation
}

// violations returns up to three proofs that two copies have run.
func (w *duplicateDetector) violations() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.proofs[:min(3, len(w.proofs))]
}

// downtime returns the longest time between two heartbeats.
func (w *duplicateDetector) downtime() (longest time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	times := slices.Sorted(maps.Values(w.beats))
	for i := 1; i < len(times); i++ {
		longest = max(longest, time.Duration(times[i]-times[i-1]))
	}
	return longest
}

func TestDuplicateDetector(t *testing.T) {
	for name, c := range map[string]struct {
		here, there string // heartbeats on two hosts: process, number, time, host, generation
		seen        bool
		more        string // appended without a checksum
	}{
		"a migration":                        {"1 1 10 h1 1\n", "1 1 10 h1 1\n1 2 20 h2 2\n", false, ""},
		"a restart from disk":                {"1 1 10 h1 1\n15 1 20 h1 1\n", "", false, ""},
		"one number at two times":            {"1 1 10 h1 1\n1 2 20 h1 1\n", "1 1 10 h1 1\n1 2 21 h1 1\n", true, ""},
		"a process overlaps its successor":   {"1 1 10 h1 1\n1 2 30 h1 1\n", "20 1 21 h2 2\n", true, ""},
		"an old generation overlaps a newer": {"1 1 10 h1 1\n1 3 30 h1 1\n", "1 2 20 h2 2\n", true, ""},
		"a generation that two hosts claim":  {"1 1 10 h1 1\n", "1 2 20 h2 1\n", true, ""},
		"an incomplete line is ignored":      {"1 1 10 h1 1\n", "", false, "1 1 25 h1 1 77\n1 3"},
	} {
		t.Run(name, func(t *testing.T) {
			w := &duplicateDetector{files: map[string]string{}, read: map[string]int64{}}
			w.reset()
			for host, text := range map[string]string{"h1": c.here, "h2": c.there} {
				w.files[host] = filepath.Join(t.TempDir(), "beat")
				var sums strings.Builder
				for line := range strings.Lines(text) {
					line = strings.TrimSpace(line)
					fmt.Fprintf(&sums, "%s %d\n", line, crc32.ChecksumIEEE([]byte(line)))
				}
				if err := os.WriteFile(w.files[host], []byte(sums.String()+c.more), 0o600); err != nil {
					t.Fatal(err)
				}
				w.poll(host)
			}
			if got := w.violations(); (len(got) > 0) != c.seen {
				t.Errorf("it sees %v", got)
			}
		})
	}
}
