package access

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// FuzzUnpack copies any archive into a container with symlinks that point outside. Nothing outside may change.
func FuzzUnpack(f *testing.F) {
	testenv.NeedRoot(f)
	for _, entries := range [][]entry{
		{{"a/b", "x", 0, 0o644, 0}, {"a/l", "b", tar.TypeSymlink, 0o777, 0}, {"h", "a/b", tar.TypeLink, 0o644, 0}},
		{{"out/secret", "gone", 0, 0o644, 0}, {"../outside/secret", "gone", 0, 0o644, 0}},
		{
			{"s", "../outside", tar.TypeSymlink, 0o777, 0},
			{"s/secret", "gone", 0, 0o4755, 0},
			{"s/", "", tar.TypeDir, 0o700, 0},
		},
		{{"h", "out/secret", tar.TypeLink, 0o644, 0}, {"h", "gone", 0, 0o644, 7}},
		{{"p", "", tar.TypeFifo, 0o600, 0}, {"d", "", tar.TypeChar, 0o600, 0}},
	} {
		b, err := io.ReadAll(pack(&testing.T{}, entries...))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, "/", false)
		f.Add(b, "/etc/new", true)
	}
	f.Fuzz(func(t *testing.T, archive []byte, to string, rename bool) {
		r, dir := newRoot(t)
		outside := filepath.Join(dir, "..", "outside")
		must(t, os.Symlink("../outside", filepath.Join(dir, "out")), os.Symlink(outside, filepath.Join(dir, "far")))
		before, err := os.Stat(filepath.Join(outside, "secret"))
		must(t, err)
		_ = r.Unpack(to, bytes.NewReader(archive), runtime.UnpackOptions{Rename: rename})
		if got := content(t, filepath.Join(outside, "secret")); got != "whole" {
			t.Errorf("a file outside has %q", got)
		}
		if now, err := os.Stat(filepath.Join(outside, "secret")); err != nil || now.Mode() != before.Mode() {
			t.Errorf("a file outside is changed: %v", err)
		}
		for at, want := range map[string]int{outside: 1, filepath.Dir(outside): 2} {
			if entries, err := os.ReadDir(at); err != nil || len(entries) != want {
				t.Errorf("%s has %v: %v", at, entries, err)
			}
		}
	})
}

// FuzzAccounts sets a password in any file of accounts: no other user's line changes.
func FuzzAccounts(f *testing.F) {
	for _, s := range []string{
		"", "root", "root:*:1:0:99999:7:::\nweb:!:1::::::", "root:x:0:0:root:/root:/bin/sh\n\n", "::::::::\nroot::",
		"web:\r\nroot:*:",
	} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		others := func(b []byte) (lines []string) {
			for line := range strings.Lines(string(b)) {
				if !strings.HasPrefix(line, "root:") {
					lines = append(lines, strings.TrimSuffix(line, "\n"))
				}
			}
			return lines
		}
		now := withPassword(content, "root", "$6$salt$hash", time.Unix(0, 0))
		if !slices.Equal(others(content), others(now)) || !strings.Contains("\n"+string(now), "\nroot:$6$salt$hash:") {
			t.Errorf("%q becomes %q", content, now)
		}
		if u, err := findAccount(content,
			"root"); err == nil && (u.uid < 0 || u.uid >= runtime.UIDs || u.gid < 0 || u.gid >= runtime.UIDs) {
			t.Errorf("root is %+v", u)
		}
	})
}
