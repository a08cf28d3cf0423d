package budget

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"
)

func TestTheFirstErrorStays(t *testing.T) {
	b := Of(2<<20, 0)
	b.Note(io.EOF)
	if err := b.Spend("the mounts", 2<<20); err != nil {
		t.Fatal(err)
	}
	b.Release(1)
	if err := b.Spend("the mounts", 1); err != nil {
		t.Fatal(err)
	}

	first := b.Spend("the mappings", 1)
	if !errors.Is(first, ErrExceeded) || !strings.Contains(first.Error(), "the mappings") {
		t.Fatalf("got %v", first)
	}
	b.Release(1 << 20)
	b.Note(Exceeded("the files", 1))
	if err := b.Spend("the mounts", 0); !errors.Is(err, first) {
		t.Errorf("got %v, want %v", err, first)
	}
}

func TestTimeRunsOut(t *testing.T) {
	b := New()
	b.began = b.began.Add(-Time - time.Second)
	if err := b.Spend("the threads", 0); !errors.Is(err, ErrExceeded) {
		t.Errorf("got %v", err)
	}
}
