package random

import (
	"bufio"
	"encoding/binary"
	"errors"
	"iter"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The end-to-end tests of clones with memory use the real libraries.

// putOpenSSL writes the members around an anchor, with a fork ID at a distance from it.
func putOpenSSL(memory []byte, anchor, distance int, forkID uint32) {
	binary.NativeEndian.PutUint32(memory[anchor-distance:], forkID)
	const most = math.MaxInt32
	for i, word := range []uint64{256, openSSLAnchor, 32, most, 16, most, most, most} {
		binary.NativeEndian.PutUint64(memory[anchor+(i-1)*wordSize:], word)
	}
}

func TestRecognizeOpenSSL(t *testing.T) {
	const pid = 77
	for name, c := range map[string]struct {
		distance int
		forkID   uint32
		want     generator
	}{
		"version 3":         {16, pid, generator{records: []int64{-16}}},
		"version 1.1.1":     {32, pid, generator{records: []int64{-32}}},
		"of the parent":     {16, pid - 1, generator{}},
		"reseeded already":  {16, noProcess, generator{}},
		"an unknown layout": {24, pid, generator{unsafe: openSSL}},
	} {
		var w window
		putOpenSSL(w[:], before, c.distance, c.forkID)
		if got := recognize(&w, pid); !slices.Equal(got.records, c.want.records) || got.unsafe != c.want.unsafe {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// fileMemory is a Memory whose addresses are the offsets in a file.
type fileMemory struct {
	*os.File
	saved map[int64]int64
}

func (m fileMemory) Saved() iter.Seq2[int64, int64] { return maps.All(m.saved) }

func (m fileMemory) ReadAt(data []byte, address int64) (int, error) {
	clear(data)
	if n, _ := m.File.ReadAt(data, address); n == 0 { // a window may begin before a mapping
		_, _ = m.File.ReadAt(data[before:], address+before)
	}
	return len(data), nil
}

func openMemory(t *testing.T, path string) fileMemory {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	testenv.Must(t, err)
	t.Cleanup(func() { file.Close() })
	return fileMemory{file, map[int64]int64{}}
}

func TestReseedFindsGeneratorsAtTheEdgesOfItsReads(t *testing.T) {
	const size, pid = 3 * chunkSize, 77
	data := make([]byte, size)
	anchors := []int{chunkSize - wordSize, 2 * chunkSize, size - 64}
	for _, at := range anchors {
		putOpenSSL(data, at, 16, pid)
	}
	path := filepath.Join(t.TempDir(), "memory")
	testenv.Must(t, os.WriteFile(path, data, 0o600))
	memory := openMemory(t, path)
	memory.saved[0] = size

	_, err := Process{pid: pid}.Reseed(t.Context(), memory)
	testenv.Must(t, err)
	data, err = os.ReadFile(path)
	testenv.Must(t, err)
	for _, at := range anchors {
		if got := binary.NativeEndian.Uint32(data[at-16:]); got != noProcess {
			t.Errorf("the generator at %d has the fork ID %d", at, got)
		}
	}
}

func TestUnsafeLibraries(t *testing.T) {
	for file, want := range map[string]string{
		"/usr/lib/libcrypto.so.3 (deleted)": "", "/usr/lib64/libcrypto.so.1.0.2k": openSSL, "/usr/bin/node": "Node.js",
		"/usr/lib/libgnutls.so.30.34.3": "", "/opt/jdk/lib/server/libjvm.so": "Java", "[heap]": "",
		"/usr/lib/libisc-9.20.11-4-Debian.so": "BIND's query IDs", "/usr/lib/libisccfg-9.20.11-4-Debian.so": "",
		"/usr/sbin/dnsmasq": "DNS query IDs", "/usr/lib/libbsd.so.0.12.2": "", "/usr/lib/libgcrypt.so.20.4.1": "",
	} {
		if got := unsafeLibrary(file); got != want {
			t.Errorf("%s: got %q, want %q", file, got, want)
		}
	}
}

func TestGeneratorsAreNamedOnceTheyAreUsed(t *testing.T) {
	testenv.NeedPrograms(t, "python3")
	const program = `
import ctypes, sys
library = ctypes.CDLL(sys.argv[1])
print("loaded", flush=True)
input()
library[sys.argv[2]](ctypes.create_string_buffer(16), ctypes.c_size_t(16))
print("used", flush=True)
input()`
	for want, args := range map[string][]string{
		"arc4random":         {"libbsd.so.0", "arc4random_buf"},
		"libgcrypt's nonces": {"libgcrypt.so.20", "gcry_create_nonce"},
	} {
		t.Run(args[0], func(t *testing.T) {
			python := exec.CommandContext(t.Context(), "python3", append([]string{"-c", program}, args...)...)
			in, inErr := python.StdinPipe()
			out, outErr := python.StdoutPipe()
			testenv.Must(t, errors.Join(inErr, outErr, python.Start()))
			defer func() { _, _ = in.Close(), python.Wait() }()
			lines := bufio.NewScanner(out)
			if !lines.Scan() {
				t.Skipf("%s is not installed", args[0])
			}
			check := func(want string) {
				pid := python.Process.Pid
				memory := openMemory(t, proc.Path(pid, "mem"))
				for m := range proc.Mappings(pid) {
					if m.Writable() {
						memory.saved[int64(m.Start)] = int64(m.End)
					}
				}
				got, err := Inspect(pid).Reseed(t.Context(), memory)
				if err != nil || got != want {
					t.Errorf("%s: got %q, want %q: %v", lines.Text(), got, want, err)
				}
			}
			check("")
			_, err := in.Write([]byte("\n"))
			testenv.Must(t, err)
			lines.Scan()
			check(want)
		})
	}
}
