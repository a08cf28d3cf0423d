package simulate

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"io"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Usage is the recorded use of containers.
type Usage struct {
	times   []int64 // seconds, ascending
	samples map[int64][]sample
}

// sample is the use of one container from a time until its next sample.
type sample struct {
	container int   // index
	cpu, ram  int64 // millicores and bytes
}

// maxTime limits the times of a replay, in seconds. It is ten years.
const maxTime = 10 * 365 * day

// ReadUsage reads usage.csv, which may be compressed with gzip. Its lines can be in any order. Errors name the file,
// line and column.
func ReadUsage(name string, r io.Reader, containers []Container) (*Usage, error) {
	plain, err := decompressed(name, r)
	if err != nil {
		return nil, err
	}
	t, err := open(name, plain, []string{"time_s", "container", "cpu_milli", "memory_mib"}, nil)
	if err != nil {
		return nil, err
	}
	index := map[string]int{}
	for i, c := range containers {
		index[c.Name] = i
	}
	u := &Usage{samples: map[int64][]sample{}}
	seen := map[[2]int64]bool{}
	for {
		more, err := t.next()
		if err != nil {
			return nil, err
		}
		if !more {
			break
		}
		at, s, err := t.sample(index)
		if err != nil {
			return nil, err
		}
		key := [2]int64{at, int64(s.container)}
		if seen[key] {
			return nil, t.fieldError("container", "%s already has a sample at %d s", t.text("container"), at)
		}
		seen[key] = true
		u.samples[at] = append(u.samples[at], s)
	}
	u.times = slices.Sorted(maps.Keys(u.samples))
	if len(u.times) < 2 {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%s: a replay needs samples at two times or more", name)
	}
	return u, nil
}

func decompressed(name string, r io.Reader) (io.Reader, error) {
	buffered := bufio.NewReader(r)
	if magic, _ := buffered.Peek(2); !bytes.Equal(magic, []byte{0x1f, 0x8b}) {
		return buffered, nil
	}
	plain, err := gzip.NewReader(buffered)
	if err != nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "%s: cannot decompress the file: %v", name, err)
	}
	return plain, nil
}

func (t *table) sample(index map[string]int) (at int64, s sample, err error) {
	at, err = t.number("time_s", 1, -1)
	if err != nil {
		return 0, s, err
	}
	if at < 0 || at > maxTime {
		return 0, s, t.fieldError("time_s", "give the seconds since the start, from 0 to %d", maxTime)
	}
	i, known := index[t.text("container")]
	if !known {
		return 0, s, t.fieldError("container", "%q is not in the file of containers", t.text("container"))
	}
	use, err := t.resources()
	return at, sample{container: i, cpu: use.MilliCPU, ram: use.RAM}, err
}
