package osthread

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

func TestRunUsesEachThreadOnceAndNeverTheMainThread(t *testing.T) {
	used := map[int]bool{unix.Getpid(): true}
	for range 20 {
		var tid int
		err := Run(func() error {
			tid = unix.Gettid()
			return unix.EIO
		})
		if used[tid] || !errors.Is(err, unix.EIO) {
			t.Fatalf("thread %d after %v: %v", tid, used, err)
		}
		used[tid] = true
	}
}
