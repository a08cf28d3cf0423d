package scan

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

// Open files cost a scan nothing that it keeps, but mappings with long names do, and then the scan fails.
func TestAScanKeepsOnlyWhatItsBudgetAllows(t *testing.T) {
	const files, limit = 400, 1 << 20
	dir := filepath.Join(t.TempDir(), strings.Repeat(strings.Repeat("x", 250)+"/", 14))
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var open []*os.File
	for i := range files {
		f, err := os.Create(filepath.Join(dir, strconv.Itoa(i)))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		open = append(open, f)
	}
	self := runtime.ScanRequest{Init: os.Getpid(), PIDs: []int{os.Getpid()}}
	s, err := readProcesses(budget.Of(limit, 0), self, nil)
	if err != nil {
		t.Fatal(err)
	}
	isOurs := func(f runtime.File) bool { return strings.HasPrefix(f.Target, dir) }
	if listed := s.scan.Processes[0].Files; len(slices.DeleteFunc(slices.Clone(listed), isOurs)) < len(listed)-1 {
		t.Errorf("the scan lists %d files", len(listed))
	}

	for _, f := range open {
		mapping, err := unix.Mmap(int(f.Fd()), 0, 1, unix.PROT_READ, unix.MAP_PRIVATE)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = unix.Munmap(mapping) }()
	}
	_, err = readProcesses(budget.Of(limit, 0), self, nil)
	if !errors.Is(err, budget.ErrExceeded) || !strings.Contains(err.Error(), "memory mappings") {
		t.Errorf("got %v", err)
	}
}
