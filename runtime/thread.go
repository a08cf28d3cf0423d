package runtime

import (
	goruntime "runtime"
	"sync"

	"golang.org/x/sys/unix"
)

// OnThread runs f on a thread that exits afterwards, so that f may enter namespaces. It never uses the main thread: Go
// cannot terminate that one, and /proc/self refers to it.
func OnThread(f func() error) error {
	done := make(chan error, 1)
	go onThread(f, done)
	return <-done
}

func onThread(f func() error, done chan<- error) {
	goruntime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		done <- f()
		return // still locked, so the thread exits
	}
	other := make(chan error, 1) // while the main thread is held here, the next goroutine cannot get it
	go onThread(f, other)
	err := <-other
	goruntime.UnlockOSThread()
	done <- err
}

// Async runs step in a goroutine. The returned function waits for it and returns its error; it may be called
// repeatedly.
func Async(step func() error) (wait func() error) {
	done := make(chan error, 1)
	go func() { done <- step() }()
	return sync.OnceValue(func() error { return <-done })
}
