package proc

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

func TestReadFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	if _, err := ReadFile(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	for _, repeats := range []int{0, 1, 1365, 1366, 50000} {
		want := bytes.Repeat([]byte("abc"), repeats)
		if err := os.WriteFile(file, want, 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadFile(file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
		}
	}
}

func TestDescriptors(t *testing.T) {
	var want []Descriptor
	for range 400 { // more than one read of the directory returns
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		want = append(want, Descriptor{int(f.Fd()), os.DevNull})
	}
	got, err := Descriptors(os.Getpid())
	if err != nil || !slices.IsSortedFunc(got, func(a, b Descriptor) int { return a.FD - b.FD }) {
		t.Fatalf("%v: %v", got, err)
	}
	for _, d := range want {
		if !slices.Contains(got, d) {
			t.Errorf("%v is missing", d)
		}
	}
	if _, err := Descriptors(1 << 30); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing process: %v", err)
	}
}

func TestReadStatOfACommandWithParentheses(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	if err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(t.TempDir(), "a) Z 1 (b")
	if err := os.Symlink(sleep, link); err != nil {
		t.Fatal(err)
	}
	cmd := &exec.Cmd{Path: link, Args: []string{"sleep", "60"}}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stat, err := ReadStat(cmd.Process.Pid)
	_, _ = cmd.Process.Kill(), cmd.Wait()
	if err != nil || stat.State == "Z" || stat.Started == 0 || stat.Parent != os.Getpid() {
		t.Errorf("a running child: %+v, %v", stat, err)
	}
	if _, err := ReadStat(cmd.Process.Pid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a process that is gone: %v", err)
	}
}
