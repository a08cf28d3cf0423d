// Package formattest keeps the data that each release has stored as test fixtures, and makes this build read them. The
// fixtures are in runtime/sys/formatversion/testdata/RELEASE. 'make fixtures' writes them, through the flag
// -write-fixtures.
//
// The one rule for callers: the name of a test that calls Fixture or Destination starts with TestFixture.
package formattest

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"testing"
)

var release = flag.String("write-fixtures", "", "write the fixtures of this `release`, such as 0.1")

// Seal is the file with the checksums of a release's fixtures. Once it exists, they are never written again.
const Seal = "SHA256SUMS"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Root returns the top directory of the repository.
func Root(t *testing.T) string {
	dir, err := os.Getwd()
	for must(t, err); dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			break
		}
	}
	return dir
}

// Dir returns the directory that holds one directory of fixtures for each release.
func Dir(t *testing.T) string { return filepath.Join(Root(t), "runtime/sys/formatversion/testdata") }

// Destination returns the directory for new fixtures, or "" without -write-fixtures. It fails for a sealed release.
func Destination(t *testing.T) string {
	t.Helper()
	if *release == "" {
		return ""
	}
	dir := filepath.Join(Dir(t), *release)
	if _, err := os.Stat(filepath.Join(dir, Seal)); err == nil {
		t.Fatalf("the fixtures of %s are released and must never change; name the next release", *release)
	}
	must(t, os.MkdirAll(dir, 0o755))
	return dir
}

// Fixture checks that read finds in the named fixture of every release what that release found in it. The result of
// read is compared as JSON, and may have gained keys. With -write-fixtures, write first fills an empty directory, which
// becomes the fixture.
func Fixture(t *testing.T, name string, write func(dir string), read func(t *testing.T, dir string) any) {
	t.Helper()
	if to := Destination(t); to != "" {
		dir := t.TempDir()
		archive := filepath.Join(to, name+".tar.gz")
		write(dir)
		tar(t, "--create", "--sparse", "--sort=name", "--file", archive, "--directory", dir, ".")
		found, err := json.MarshalIndent(read(t, unpack(t, archive)), "", "\t")
		must(t, err)
		must(t, os.WriteFile(filepath.Join(to, name+".json"), append(found, '\n'), 0o644))
	}
	each(t, name, func(t *testing.T, release, dir string) {
		Compare(t, filepath.Join(release, name+".json"), read(t, dir))
	})
}

// Each calls read with a copy of the named fixture of every release. It is for fixtures that another package writes.
func Each(t *testing.T, name string, read func(t *testing.T, dir string)) {
	t.Helper()
	each(t, name, func(t *testing.T, _, dir string) { read(t, dir) })
}

func each(t *testing.T, name string, read func(t *testing.T, release, dir string)) {
	t.Helper()
	archives, err := fs.Glob(os.DirFS(Dir(t)), "*/"+name+".tar.gz")
	must(t, err)
	if len(archives) == 0 {
		t.Fatalf("no release has the fixture %q; write it with -write-fixtures=NEXT-RELEASE", name)
	}
	for _, archive := range archives {
		t.Run(filepath.Dir(archive), func(t *testing.T) {
			archive = filepath.Join(Dir(t), archive)
			read(t, filepath.Dir(archive), unpack(t, archive))
		})
	}
}

func unpack(t *testing.T, archive string) string {
	dir := t.TempDir()
	tar(t, "--extract", "--no-same-owner", "--file", archive, "--directory", dir)
	return dir
}

// tar keeps what git would lose: empty directories, holes, modes and times.
func tar(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command("tar", append(args, "--gzip", "--numeric-owner")...).CombinedOutput(); err != nil {
		t.Fatalf("tar %q: %v: %s", args, err, out)
	}
}

// Compare fails the test unless the JSON of got has every value of the first JSON document in a file.
func Compare(t *testing.T, file string, got any) {
	t.Helper()
	decode := func(raw []byte, err error) (v any) {
		must(t, err)
		d := json.NewDecoder(bytes.NewReader(raw))
		d.UseNumber()
		must(t, d.Decode(&v))
		return v
	}
	for _, loss := range losses(filepath.Base(file)+": ", decode(os.ReadFile(file)), decode(json.Marshal(got))) {
		t.Error(loss)
	}
}

// losses describes the values of want that got lacks.
func losses(path string, want, got any) (found []string) {
	switch want := want.(type) {
	case map[string]any:
		if got, ok := got.(map[string]any); ok {
			for key := range want {
				found = append(found, losses(path+"."+key, want[key], got[key])...)
			}
			return found
		}
	case []any:
		if got, ok := got.([]any); ok && len(got) == len(want) {
			for i := range want {
				found = append(found, losses(fmt.Sprintf("%s[%d]", path, i), want[i], got[i])...)
			}
			return found
		}
	}
	if reflect.DeepEqual(want, got) {
		return nil
	}
	return []string{fmt.Sprintf("%s was stored as %.300v, and is now read as %.300v", path, want, got)}
}

// Tree describes the mode, modification time and content of everything in some directories, by path. Two results are
// equal only if nothing was changed in between, and no temporary file was created.
func Tree(t *testing.T, dirs ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	for _, dir := range dirs {
		must(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			var content []byte
			if err == nil && info.Mode().IsRegular() {
				content, err = os.ReadFile(path)
			}
			if err == nil {
				all[path] = fmt.Sprintf("%v %v %x", info.Mode(), info.ModTime(), sha256.Sum256(content))
			}
			return err
		}))
	}
	return all
}
