// Package testenv decides whether a test that needs root, installed programs or a lot of time runs, skips or fails.
//
// With -short (make test-unit) such a test always skips, even as root. Otherwise it skips if the host lacks what it
// needs. With VZCLUSTER_TEST_STRICT=1 it fails instead, so that a broken setup cannot hide tests. The Makefile sets
// that variable whenever it has installed the prerequisites, and so does CI.
//
// There is one switch for long tests, VZCLUSTER_TEST_LONG=1 (make test-long). A scheduled workflow runs every test with
// it, so a test that calls NeedLong needs no entry in any list.
//
// The one rule for callers: call t.Skip directly only for what `make machines` cannot provide, such as a kernel
// feature.
package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// NeedPrograms stops the test unless all programs are installed and -short is off. Each is a name in PATH or a path.
func NeedPrograms(t testing.TB, programs ...string) {
	t.Helper()
	for _, p := range programs {
		SkipIfShort(t, "needs "+p)
		if _, err := exec.LookPath(p); err != nil {
			Missing(t, "needs "+p+"; run `make machines`")
		}
	}
}

// NeedTool returns the path of a program that `make machines` unpacks to out/tools, or stops the test like
// NeedPrograms.
func NeedTool(t testing.TB, name string) string {
	t.Helper()
	path := Path("out/tools/" + name)
	NeedPrograms(t, path)
	return path
}

// Path returns the absolute path of a file, given its path in the checkout.
func Path(name string) string {
	root, _ := os.Getwd()
	for ; root != filepath.Dir(root); root = filepath.Dir(root) {
		if _, err := os.Stat(filepath.Join(root, "go.mod")); err == nil {
			break
		}
	}
	return filepath.Join(root, name)
}

// SkipIfShort skips the test under -short.
func SkipIfShort(t testing.TB, reason string) {
	t.Helper()
	if testing.Short() {
		t.Skip("skipped with -short:", reason)
	}
}

// Missing stops a test whose prerequisite is missing. The test fails in strict mode and skips otherwise.
func Missing(t testing.TB, reason any) {
	t.Helper()
	if Strict() {
		t.Fatal(reason)
	}
	t.Skip(reason)
}

// Strict reports whether a missing prerequisite is a failure.
func Strict() bool { return os.Getenv("VZCLUSTER_TEST_STRICT") == "1" }

// Scale returns short under -short, and full otherwise. Use it for the number of iterations of a slow test.
func Scale[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

// WriteProgram writes an executable file that the test can run at once. With os.WriteFile, a child that a parallel test
// forks can inherit the open file, and running the file then fails with ETXTBSY.
func WriteProgram(path string, content []byte) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, content, 0o755)
}
