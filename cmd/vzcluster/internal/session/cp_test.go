package session

import (
	"archive/tar"
	"bytes"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

// archiveOf builds a tar archive. A name ending in / is a directory, and content starting with -> is a link.
func archiveOf(t *testing.T, entries ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for i := 0; i < len(entries); i += 2 {
		h := &tar.Header{Name: entries[i], Mode: 0o644, Typeflag: tar.TypeReg, Size: int64(len(entries[i+1]))}
		if strings.HasSuffix(h.Name, "/") {
			h.Typeflag, h.Mode, h.Size = tar.TypeDir, 0o755, 0
		} else if to, link := strings.CutPrefix(entries[i+1], "->"); link {
			h.Typeflag, h.Linkname, h.Size = tar.TypeSymlink, to, 0
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if h.Size > 0 {
			if _, err := io.WriteString(w, entries[i+1]); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestCopyIn(t *testing.T) {
	var query string
	var names []string
	f := newAgent(t,
		map[api.Route]any{api.RouteFilesPut: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			query, names = r.URL.RawQuery, nil
			for tr := tar.NewReader(r.Body); ; {
				h, err := tr.Next()
				if err != nil {
					break
				}
				b, _ := io.ReadAll(tr)
				names = append(names, h.Name+"="+string(b)+h.Linkname)
			}
			_, _ = io.WriteString(w, "{}")
		})})
	dir := t.TempDir()
	clitest.WriteFile(t, filepath.Join(dir, "site/index"), "hello")
	if err := os.Symlink("index", filepath.Join(dir, "site/link")); err != nil {
		t.Fatal(err)
	}
	if r := f.Run("cp", filepath.Join(dir, "site"), "web:/var/www"); r.Code != 0 {
		t.Fatal(r)
	}
	if got := strings.Join(names, " "); got != "site/= site/index=hello site/link=index" ||
		query != "path=%2Fvar%2Fwww&rename=1&root=1" {
		t.Errorf("sent %q with %s", got, query)
	}
	if r := f.Run("cp", "-a", filepath.Join(dir, "site/index"), "web:/x"); r.Code != 0 ||
		query != "path=%2Fx&rename=1" {
		t.Errorf("%+v with %s", r, query)
	}
	if r := f.RunWith(nil, string(archiveOf(t, "a", "b")), "cp", "-", "web:/x"); r.Code != 0 || query != "path=%2Fx" ||
		names[0] != "a=b" {
		t.Errorf("%+v with %s: %v", r, query, names)
	}
	for _, bad := range [][]string{
		{"cp", "a", "b"},
		{"cp", "a:/b", "b:/c"},
		{"cp", filepath.Join(dir, "nothing"), "web:/"},
		{"cp", "web:/x", filepath.Join(dir, "no") + "/"},
	} {
		if r := f.Run(bad...); r.Code != 2 {
			t.Errorf("%v: %+v", bad, r)
		}
	}
}

func TestCopyOut(t *testing.T) {
	var archive []byte
	said := ""
	f := newAgent(t, map[api.Route]any{api.RouteFiles: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", api.TrailerError)
		_, _ = w.Write(archive)
		w.Header().Set(api.TrailerError, said)
	})})
	dir := t.TempDir()
	read := func(name string) string {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err.Error()
		}
		return string(b)
	}
	archive = archiveOf(t, "etc/", "", "etc/hosts", "one")
	if r := f.Run("cp", "web:/etc", dir); r.Code != 0 || read("etc/hosts") != "one" {
		t.Errorf("into a directory: %+v, %s", r, read("etc/hosts"))
	}
	if r := f.Run("cp", "web:/etc", filepath.Join(dir, "copy")); r.Code != 0 || read("copy/hosts") != "one" {
		t.Errorf("with a name: %+v, %s", r, read("copy/hosts"))
	}
	if r := f.Run("cp", "web:/etc", "-"); r.Code != 0 || r.Stdout != string(archive) {
		t.Errorf("as an archive: %+v", r)
	}
	// An archive from a container cannot escape the destination directory.
	clitest.WriteFile(t, filepath.Join(dir, "victim"), "whole")
	for _, evil := range [][]string{
		{"../victim", "broken"},
		{"/victim", "broken"},
		{"d", "->..", "d/victim", "broken"},
		{"d", "->" + dir, "d/victim", "broken"},
	} {
		archive = archiveOf(t, evil...)
		into := filepath.Join(dir, "into")
		if err := os.MkdirAll(into, 0o755); err != nil {
			t.Fatal(err)
		}
		f.Run("cp", "web:/x", into)
		if read("victim") != "whole" {
			t.Fatalf("%q got out", evil)
		}
		if err := os.RemoveAll(into); err != nil {
			t.Fatal(err)
		}
	}
	archive, said = archiveOf(t, "a", "b"), "the disk is broken"
	if r := f.Run("cp", "web:/a", dir); r.Code != 1 || !strings.Contains(r.Stderr, "incomplete: the disk is broken") {
		t.Errorf("an error on the way: %+v", r)
	}
	whole := archiveOf(t, "copy/", "", "copy/hosts", strings.Repeat("two", 1000))
	archive, said = whole[:len(whole)/2], "the disk is broken"
	r := f.Run("cp", "web:/copy", dir)
	if entries, err := os.ReadDir(filepath.Join(dir, "copy")); err != nil || r.Code != 1 ||
		read("copy/hosts") != "one" || len(entries) != 1 {
		t.Errorf("a copy that was cut off: %+v, there are %v, and the old file has %.20q", r, entries,
			read("copy/hosts"))
	}
}
