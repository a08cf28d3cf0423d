package proc

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/budget"
)

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestALargeFileCanOnlyBeStreamed(t *testing.T) {
	line := strings.Repeat("x", 1023) + "\n"
	path := fileWith(t, strings.Repeat(line, MaxFile/len(line))+"end")
	if _, err := ReadFile(path); !errors.Is(err, budget.ErrExceeded) {
		t.Errorf("ReadFile returned %v", err)
	}
	if head, err := ReadHead(path, 5); head != "xxxxx" {
		t.Errorf("ReadHead returned %q, %v", head, err)
	}

	var distinct []string
	err := Lines(path, func(line []byte) error {
		distinct = slices.Compact(append(distinct, string(line)))
		return nil
	})
	if err != nil || !slices.Equal(distinct, []string{line, "end"}) {
		t.Errorf("Lines returned %q, %v", distinct, err)
	}
}

func TestLinesRefusesALongLine(t *testing.T) {
	err := Lines(fileWith(t, strings.Repeat("x", MaxLine+1)), func([]byte) error { return nil })
	if !errors.Is(err, budget.ErrExceeded) {
		t.Errorf("got %v", err)
	}
}

func TestReadersChargeTheirBudget(t *testing.T) {
	for what, read := range map[string]func(*budget.Budget){
		"mounts":     func(b *budget.Budget) { _, _ = MountsWithin(b, os.Getpid()) },
		"open files": func(b *budget.Budget) { _, _ = DescriptorsWithin(b, os.Getpid()) },
		"mappings":   func(b *budget.Budget) { ReadLayoutsWithin(b, []int{os.Getpid()}) },
	} {
		small := budget.Of(64, 0)
		read(small)
		if err := small.Err(); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: got %v", what, err)
		}
		usual := budget.New()
		read(usual)
		if err := usual.Err(); err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
}
