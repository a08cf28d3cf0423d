package blockcopy

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

// memoryDisk reports exactly the writes to a byte slice. During runs after each read, as a file system's own writes do.
type memoryDisk struct {
	data    []byte
	changes runtime.Changes
	during  func()
}

func newMemoryDisk(size int) *memoryDisk {
	return &memoryDisk{data: make([]byte, size), changes: runtime.Changes{All: true}}
}

func (d *memoryDisk) write(offset int, b []byte) {
	n := copy(d.data[offset:], b)
	d.changes.Extents = append(d.changes.Extents, runtime.Extent{Start: int64(offset), End: int64(offset + n)})
}

func (d *memoryDisk) ReadAt(b []byte, offset int64) (int, error) {
	n := copy(b, d.data[offset:])
	if d.during != nil {
		d.during()
	}
	return n, nil
}

func (d *memoryDisk) Changes() (c runtime.Changes, _ error) {
	c, d.changes = d.changes, runtime.Changes{}
	return c, nil
}

func (d *memoryDisk) Size() int64 { return int64(len(d.data)) }
func (*memoryDisk) Flush() error  { return nil }
func (*memoryDisk) Close() error  { return nil }

// receiver returns a Receiver for one image with these contents, and the name of that image.
func receiver(t testing.TB, contents []byte) (*Receiver, string) {
	name := filepath.Join(t.TempDir(), "image")
	must(t, os.WriteFile(name, contents, 0o600))
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	must(t, err)
	r := NewReceiver([]int64{int64(len(contents))}, runtime.RawImage{File: f})
	t.Cleanup(func() { r.Close() })
	return r, name
}

func noise(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// The copy equals its source after a last pass, whatever the receiver had and whatever was written between and during
// the passes.
func TestCopyIsExact(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		size := 1 + rng.IntN(3*batchSize)
		disk, stale := newMemoryDisk(size), make([]byte, size)
		scribble := func() {
			b := make([]byte, rng.IntN(4*chunkSize))
			if rng.IntN(3) > 0 {
				b = noise(rng, len(b))
			}
			disk.write(rng.IntN(size), b)
		}
		copy(stale[rng.IntN(size):], noise(rng, 5*chunkSize))
		to, name := receiver(t, stale)
		c := Local{NewSender(disk), to}
		for range 3 {
			scribble()
			must(t, c.Pass(t.Context(), false))
		}
		scribble()
		left := 5
		disk.during = func() {
			if left--; left >= 0 {
				scribble()
			}
		}
		must(t, c.Pass(t.Context(), true))
		if got, _ := os.ReadFile(name); !bytes.Equal(got, disk.data) {
			t.Fatalf("seed %d: the copy differs from its source", seed)
		}
	}
}

func TestOnlyDifferencesAreSent(t *testing.T) {
	data := noise(rand.New(rand.NewPCG(1, 1)), 100*chunkSize)
	to, _ := receiver(t, data)
	disk := newMemoryDisk(len(data))
	disk.write(0, data)
	disk.write(7*chunkSize+5, []byte("changed"))
	from := NewSender(disk)
	var sums bytes.Buffer
	must(t, errors.Join(to.Checksums(t.Context(), &sums), from.Learn(&sums)))
	if n, err := from.Send(t.Context(), io.Discard, true); err != nil || n != chunkSize {
		t.Errorf("%d bytes were sent for one changed chunk: %v", n, err)
	}
}

// Blocks of zeros are left out only where the receiver has zeros.
func TestZerosInAChunk(t *testing.T) {
	to, name := receiver(t, append(make([]byte, chunkSize), bytes.Repeat([]byte{1}, chunkSize)...))
	disk := newMemoryDisk(2 * chunkSize)
	disk.write(alignment, []byte("new"))
	disk.write(chunkSize+alignment, []byte("replaced"))
	c := Local{NewSender(disk), to}
	must(t, c.Pass(t.Context(), false))
	if got, _ := os.ReadFile(name); !bytes.Equal(got, disk.data) || c.From.sent != alignment+chunkSize {
		t.Errorf("%d bytes were sent; the copy is equal: %t", c.From.sent, bytes.Equal(got, disk.data))
	}
}

func TestLastPassRefusesADiskThatIsStillWritten(t *testing.T) {
	disk := newMemoryDisk(chunkSize)
	disk.during = func() { disk.write(0, []byte{disk.data[0] + 1}) }
	disk.during()
	to, _ := receiver(t, make([]byte, chunkSize))
	if err := (Local{NewSender(disk), to}).Pass(t.Context(), true); err == nil ||
		!strings.Contains(err.Error(), "still being written") {
		t.Errorf("the pass ended with %v", err)
	}
}

func TestTruncatedPassIsAnError(t *testing.T) {
	var pass bytes.Buffer
	must(t, errors.Join(header{kindData, 0, 3, 0}.write(&pass, []byte("abc")), header{kind: kindEnd}.write(&pass, nil)))
	to, _ := receiver(t, make([]byte, 10))
	for n := range pass.Len() {
		if _, err := to.Receive(t.Context(), bytes.NewReader(pass.Bytes()[:n])); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("after %d bytes: %v", n, err)
		}
	}
}

// FuzzReceive checks that no stream makes an image larger.
func FuzzReceive(f *testing.F) {
	for _, h := range []header{
		{kindData, 0, 3, 8}, {kindZero, 0, 3, -1}, {kindZero, 1, 1, 0}, {kindZero, 0, 1 << 30, 0}, {9, 0, 1, 0},
	} {
		var b bytes.Buffer
		must(f, h.write(&b, []byte("abc")))
		f.Add(b.Bytes())
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		to, name := receiver(t, make([]byte, 10))
		_, _ = to.Receive(t.Context(), bytes.NewReader(stream))
		_ = NewSender(newMemoryDisk(10)).Learn(bytes.NewReader(stream))
		if info, err := os.Stat(name); err != nil || info.Size() != 10 {
			t.Errorf("the image has changed its size: %v", err)
		}
	})
}

func TestCopyTreeKeepsHolesAndModes(t *testing.T) {
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	must(t, os.MkdirAll(filepath.Join(from, "a/b"), 0o750))
	must(t, os.WriteFile(filepath.Join(from, "empty"), nil, 0o600))
	f, err := os.OpenFile(filepath.Join(from, "a/b/sparse"), os.O_CREATE|os.O_WRONLY, 0o640)
	must(t, err)
	_, err = f.WriteAt([]byte("end"), 5<<30)
	must(t, errors.Join(err, f.Chmod(0o640), f.Close(), CopyTree(t.Context(), from, to)))
	f, err = os.Open(filepath.Join(to, "a/b/sparse"))
	must(t, err)
	defer f.Close()
	info, _ := f.Stat()
	data, _ := DataExtents(f)
	end := make([]byte, 3)
	if _, err := f.ReadAt(end, 5<<30); err != nil || string(end) != "end" || info.Mode() != 0o640 || len(data) != 1 ||
		data[0].Start != 5<<30 {
		t.Errorf("the copy ends with %q, has the mode %v and the data %v: %v", end, info.Mode(), data, err)
	}
	if _, err := os.Stat(filepath.Join(to, "empty")); err != nil {
		t.Error(err)
	}
}

func TestReceiveTreeStaysInItsDirectory(t *testing.T) {
	top := t.TempDir()
	dir := filepath.Join(top, "dir")
	must(t, os.Mkdir(dir, 0o700))
	for _, path := range []string{"../outside", filepath.Join(top, "outside")} {
		e := `{"path":"` + path + `","dir":true}`
		stream := strings.NewReader(string([]byte{0, byte(len(e))}) + e + "\x00\x00")
		if err := NewReceiver(nil).ReceiveTree(t.Context(), stream, dir); err == nil {
			t.Errorf("%s was accepted", path)
		}
	}
	if entries, _ := os.ReadDir(top); len(entries) != 1 {
		t.Errorf("there is %v", entries)
	}
}
