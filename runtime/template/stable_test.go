package template

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// during runs a function after a number of bytes has been read.
type during struct {
	io.Reader
	after int
	do    func()
}

func (d *during) Read(p []byte) (int, error) {
	n, err := d.Reader.Read(p[:min(len(p), 32<<10)])
	if d.after -= n; d.after < 0 && d.do != nil {
		d.do()
		d.do = nil
	}
	return n, err
}

// nextTick waits until the kernel's file timestamp clock advances.
func nextTick(t *testing.T) {
	t.Helper()
	probe := filepath.Join(t.TempDir(), "probe")
	stamp := func() time.Time {
		must(t, os.WriteFile(probe, nil, 0o600))
		info, err := os.Stat(probe)
		must(t, err)
		return info.ModTime()
	}
	for was := stamp(); stamp().Sub(was) < 10*time.Millisecond; {
	}
}

// An import fails if its source is modified while it is read. Replacing the source by a rename is harmless.
func TestSourceChangesWhileItIsRead(t *testing.T) {
	needRoot(t)
	large := bytes.Repeat([]byte("0123456789abcdef"), 64<<10)
	for name, c := range map[string]struct {
		change func(dir string) error // modifies the root file system or its archive
		file   bool
		good   bool
	}{
		"nothing": {change: func(string) error { return nil }, good: true},
		"a file that was read": {change: func(dir string) error {
			return os.WriteFile(filepath.Join(dir, "bin/sh"), []byte("other"), 0o755)
		}},
		"its mode":           {change: func(dir string) error { return os.Chmod(filepath.Join(dir, "bin/sh"), 0o700) }},
		"a file that is not": {change: func(dir string) error { return os.Remove(filepath.Join(dir, "last")) }},
		"a file cut short": {
			change: func(dir string) error { return os.Truncate(filepath.Join(dir, "large"), 600<<10) },
		},
		"a new file": {
			change: func(dir string) error { return os.WriteFile(filepath.Join(dir, "bin/new"), nil, 0o755) },
		},
		"nothing of an archive": {change: func(string) error { return nil }, file: true, good: true},
		"an archive in its place": {
			change: func(dir string) error { return os.Rename(dir+".new", dir+".tar") }, file: true, good: true,
		},
		"an archive written over": {change: func(dir string) error {
			f, err := os.OpenFile(dir+".tar", os.O_WRONLY, 0)
			if err != nil {
				return err
			}
			_, err = f.WriteAt([]byte("other"), 100<<10)
			return errors.Join(err, f.Close())
		}, file: true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "root")
			must(t, errors.Join(os.MkdirAll(filepath.Join(dir, "bin"), 0o755),
				os.WriteFile(filepath.Join(dir, "bin/sh"), []byte("shell"), 0o755),
				os.WriteFile(filepath.Join(dir, "large"), large, 0o644),
				os.WriteFile(filepath.Join(dir, "last"), nil, 0o644)))
			source := dir
			if c.file {
				source = dir + ".tar"
				var archive bytes.Buffer
				must(t, TarDir(t.Context(), dir, &archive))
				must(t, errors.Join(os.WriteFile(source, archive.Bytes(), 0o600),
					os.WriteFile(dir+".new", []byte("another one"), 0o600)))
			}
			r, err := OpenSource(t.Context(), source, OpenOptions{})
			must(t, err)
			defer r.Close()
			s := open(t)
			nextTick(t)
			_, err = s.Import(t.Context(), &during{r, 512 << 10, func() { must(t, c.change(dir)) }}, ImportOptions{})
			if (err == nil) != c.good || err != nil && !strings.Contains(err.Error(), "was changed while it was read") {
				t.Errorf("imported: %v", err)
			}
			if all, err := s.List(); err != nil || (len(all) == 1) != c.good {
				t.Errorf("the store has %+v: %v", all, err)
			}
		})
	}
}
