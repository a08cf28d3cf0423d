package tarfile

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// packFile returns an archive of one file.
func packFile(t testing.TB, f *os.File) []byte {
	t.Helper()
	info, err := f.Stat()
	must(t, err)
	var archive bytes.Buffer
	w := NewWriter(&archive)
	must(t, w.WriteFile(&tar.Header{Typeflag: tar.TypeReg, Name: "file", Mode: 0o600, Size: info.Size()}, f), w.Close())
	return archive.Bytes()
}

// sparseFile creates a file with one byte of data in every second page.
func sparseFile(t testing.TB, dir string, extents int64) *os.File {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "file"), os.O_CREATE|os.O_RDWR, 0o600)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	for i := range extents {
		_, err := f.WriteAt([]byte{byte(i) | 1}, (2*i+1)*pageSize)
		must(t, err)
	}
	return f
}

func TestReadsEverySparseFormat(t *testing.T) {
	source := t.TempDir()
	own := packFile(t, sparseFile(t, source, 100)) // enough for extension blocks, and for a map of several blocks
	archives := map[string][]byte{"own": own}
	for _, archiver := range []string{
		"tar -S --format=gnu", "tar -S --format=oldgnu", "bsdtar",
		"tar -S --format=pax --sparse-version=0.0", "tar -S --format=pax --sparse-version=0.1", "tar -S --format=pax",
	} {
		archives[archiver] = tartest.Shell(t, source, nil, archiver+" -cf - file")
	}
	content, err := os.ReadFile(filepath.Join(source, "file"))
	must(t, err)
	for name, archive := range archives {
		t.Run(name, func(t *testing.T) {
			extract := func(archive []byte) (string, error) {
				dir, r := t.TempDir(), NewReader(bytes.NewReader(archive))
				h, err := r.Next()
				if err != nil {
					return "", err
				}
				if h.Name != "file" || h.Typeflag != tar.TypeReg || h.Size != int64(len(content)) {
					t.Errorf("the header is %+v", h)
				}
				if err := r.Extract(sparseFile(t, dir, 0)); err != nil {
					return "", err
				}
				if _, err := r.Next(); err != io.EOF {
					t.Errorf("after the only entry: %v", err)
				}
				return dir, nil
			}
			dir, err := extract(archive)
			must(t, err)
			tartest.Compare(t, source, dir)
			for _, size := range []int{600, 1024, len(archive) / 2} {
				if _, err := extract(archive[:size]); !errors.Is(err, io.ErrUnexpectedEOF) {
					t.Errorf("truncated to %d bytes: %v", size, err)
				}
			}
			r := NewReader(bytes.NewReader(archive))
			_, err = r.Next()
			must(t, err)
			if got, err := r.Bytes(20000); err != nil || !bytes.Equal(got, content[:20000]) {
				t.Errorf("Bytes returns other content (%v)", err)
			}
		})
	}
}

// sparseArchive returns an archive of format 1.0 with the given map and size, and with data bytes after the map.
func sparseArchive(t testing.TB, text string, size int64, data int) []byte {
	t.Helper()
	body := append([]byte(text), make([]byte, int(padding(int64(len(text))))+data)...)
	headers, err := sparseHeaders(&tar.Header{Typeflag: tar.TypeReg, Name: "raw", Size: int64(len(body))}, "file", size)
	must(t, err)
	return append(headers, body...)
}

// archive/tar refuses a map of more than 1 MiB, which a disk image can have.
func TestReadsALargeMap(t *testing.T) {
	const count = 200_000
	text := fmt.Appendln(nil, count)
	for i := range count {
		text = fmt.Appendf(text, "%d\n1\n", i*2*pageSize)
	}
	r := NewReader(bytes.NewReader(sparseArchive(t, string(text), 1<<40, count)))
	_, err := r.Next()
	must(t, err)
	if got := r.DataSize() / pageSize; len(r.extents) != count || got < count-1 || got > 2*count {
		t.Errorf("%d extents need %d pages", len(r.extents), got)
	}
}

func TestRefusesInconsistentMaps(t *testing.T) {
	for name, text := range map[string]string{
		"overlap":        "2\n0\n5\n4\n5\n",
		"beyond the end": "1\n95\n10\n",
		"too little":     "1\n0\n9\n",
		"too much":       "1\n0\n11\n",
		"negative":       "1\n-1\n10\n",
		"incomplete":     "2\n0\n10\n",
	} {
		if _, err := NewReader(bytes.NewReader(sparseArchive(t, text, 100, 10))).Next(); !errors.Is(err,
			tar.ErrHeader) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWriteFileNoticesAShorterFile(t *testing.T) {
	f := sparseFile(t, t.TempDir(), 2)
	err := NewWriter(io.Discard).WriteFile(&tar.Header{Typeflag: tar.TypeReg, Name: "file", Size: 1 << 20}, f)
	if !errors.Is(err, ErrShrunk) {
		t.Errorf("got %v", err)
	}
}

func TestACLText(t *testing.T) {
	accounts := &Accounts{ReadFile: func(name string) ([]byte, error) {
		return []byte(map[string]string{
			"etc/passwd": "ann:x:7:7::/:\nann:x:8:8::/:\n",
			"etc/group":  "ann:x:9:\ndomain users:x:10:ann\n",
		}[name]), nil
	}}
	const base = "user::rw-,group::---,other::r--,"
	for text, want := range map[string]string{
		base + "user:ann:r--,group:ann:-w-,mask::r--":     "user:7:r-- group::--- group:9:-w- mask::r--",
		base + "user:ann:r--:12,mask::r--":                "user:12:r-- group::--- mask::r--",
		base + "g:domain\\040users:rw\t#effective:r\nm:r": "group::--- group:10:rw- mask::r--",
		base + "user:30:--x,user:20:r--":                  "user:20:r-- user:30:--x group::--- mask::r-x",
		base + "user:bob:r--":                             `the user "bob", which is not in /etc/passwd`,
		base + "user:7:rwz":                               "invalid entry",
		base + "mask:7:rw-":                               "invalid entry",
	} {
		acls, err := HeaderACLs(&tar.Header{PAXRecords: map[string]string{"SCHILY.acl.access": text}})
		must(t, err)
		var h tar.Header
		err = acls.AddTo(&h, IDs{Accounts: accounts})
		got := strings.ReplaceAll(h.PAXRecords["SCHILY.acl.access"], "\n", " ")
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && got != "user::rw- "+want+" other::r-- " {
			t.Errorf("%q gives %q, %v; want %q", text, got, err, want)
		}
	}
}

// FuzzReader checks that Reader returns the same content as archive/tar wherever both accept an entry.
func FuzzReader(f *testing.F) {
	f.Add(sparseArchive(f, "2\n0\n5\n50\n5\n", 100, 10))
	f.Add(packFile(f, sparseFile(f, f.TempDir(), 1)))
	f.Fuzz(func(t *testing.T, archive []byte) {
		const limit = 1 << 16
		ours, standard := NewReader(bytes.NewReader(archive)), tar.NewReader(bytes.NewReader(archive))
		for {
			h, err := ours.Next()
			if err != nil {
				return
			}
			got, err := ours.Bytes(limit)
			other, otherErr := standard.Next()
			if err != nil || otherErr != nil || other.Size != h.Size || other.Name != h.Name {
				return
			}
			if want, err := io.ReadAll(io.LimitReader(standard, limit)); err == nil && !bytes.Equal(got, want) {
				t.Fatalf("%q has other content than archive/tar reads", h.Name)
			}
		}
	})
}
