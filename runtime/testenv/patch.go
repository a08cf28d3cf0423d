package testenv

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"
)

// patched matches the line of a patch that names a file.
var patched = regexp.MustCompile(`(?m)^\+\+\+ b/(\S+)`)

// Overlay applies a patch to copies of the files below root that it names, and returns a file for go test -overlay.
func Overlay(t testing.TB, root, patch string) string {
	t.Helper()
	NeedPrograms(t, "git")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	patch, err := filepath.Abs(patch)
	must(err)
	text, err := os.ReadFile(patch)
	must(err)
	root, err = filepath.Abs(root)
	must(err)
	dir := t.TempDir()
	replace := map[string]string{}
	for _, m := range patched.FindAllStringSubmatch(string(text), -1) {
		original := filepath.Join(root, m[1])
		copied := filepath.Join(dir, m[1])
		b, err := os.ReadFile(original)
		if replace[original] = copied; errors.Is(err, fs.ErrNotExist) {
			continue // the patch creates it
		}
		must(err)
		must(os.MkdirAll(filepath.Dir(copied), 0o755))
		must(os.WriteFile(copied, b, 0o600))
	}
	apply := exec.Command("git", "apply", patch)
	apply.Dir = dir
	apply.Env = append(os.Environ(), "GIT_CEILING_DIRECTORIES="+filepath.Dir(dir))
	if out, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("the patch does not apply: %v\n%s", err, out)
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	must(err)
	file := filepath.Join(dir, "overlay.json")
	must(os.WriteFile(file, overlay, 0o600))
	return file
}
