package criu

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// CRIU can use the directory of hierarchies only if it contains all of them.
func TestMountedHierarchies(t *testing.T) {
	dir := t.TempDir()
	ct := runtime.Checkpoint{Cgroup: "/vz/101", Freezer: filepath.Join(dir, "freezer/vz/101")}
	names, err := controllers()
	if err != nil || len(names) == 0 {
		t.Fatalf("this machine has the hierarchies %q: %v", names, err)
	}
	for _, name := range names {
		if found, err := mountedHierarchies(ct); found != nil || err != nil {
			t.Fatalf("%s is not there, and the answer is %v, %v", name, *found, err)
		}
		at := strings.TrimPrefix(name, "name=")
		if at == "" {
			at = "unified"
		}
		if err := os.Mkdir(filepath.Join(dir, at), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if found, err := mountedHierarchies(ct); err != nil || found == nil || *found != dir {
		t.Fatalf("all are there, and the answer is %v, %v", found, err)
	}
}
