// Package budget limits the memory and the time that the agent spends on one operation of one container.
//
// A container chooses how many mounts, mappings, descriptors and files it has, and most of them cost it far less than
// their description costs the agent. Code that keeps such descriptions charges them to a Budget.
//
// The one rule for callers: check Budget.Err before using a result, because the result is incomplete after an error.
package budget

import (
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// The limits of New. The garbage collector needs about as much memory again.
const (
	Memory = 32 << 20 // bytes
	Time   = time.Minute
)

// ErrExceeded is part of every error that reports a limit.
var ErrExceeded = errors.New("too much to read")

// Exceeded returns ErrExceeded for things, in the plural, that need more than limit bytes.
func Exceeded(what string, limit int64) error {
	if limit < 1<<20 {
		return fmt.Errorf("%w: %s exceed the limit of %d KiB", ErrExceeded, what, limit>>10)
	}
	return fmt.Errorf("%w: %s exceed the limit of %d MiB", ErrExceeded, what, limit>>20)
}

// Budget counts the bytes that an operation keeps. It remembers its first error, so a reader that must ignore the
// errors of processes that exit cannot hide it. It is safe for concurrent use. A nil Budget has no limits.
type Budget struct {
	limit   int64
	timeout time.Duration
	began   time.Time

	used atomic.Int64
	err  atomic.Pointer[error]
}

// New returns a budget of Memory and Time.
func New() *Budget { return Of(Memory, Time) }

// Of returns a budget with other limits. A timeout of 0 means none.
func Of(bytes int64, timeout time.Duration) *Budget {
	return &Budget{limit: bytes, timeout: timeout, began: time.Now()}
}

// Spend charges bytes for things that are named in the plural, such as "the mounts". It fails if the memory or the
// time is used up, and from then on. Zero bytes check only the time.
func (b *Budget) Spend(what string, bytes int) error {
	switch {
	case b == nil:
		return nil
	case b.Err() != nil:
	case b.used.Add(int64(bytes)) > b.limit:
		b.Note(Exceeded(what+" and what was read before them", b.limit))
	case b.timeout > 0 && time.Since(b.began) > b.timeout:
		b.Note(fmt.Errorf("%w: %s were not read within %v", ErrExceeded, what, b.timeout))
	}
	return b.Err()
}

// Spent returns the bytes that the operation keeps.
func (b *Budget) Spent() int { return int(b.used.Load()) }

// Release returns bytes that the operation no longer keeps.
func (b *Budget) Release(bytes int) {
	if b != nil {
		b.used.Add(-int64(bytes))
	}
}

// Note makes the budget fail if err is an ErrExceeded, such as that of one file. It ignores other errors.
func (b *Budget) Note(err error) {
	if b != nil && errors.Is(err, ErrExceeded) {
		b.err.CompareAndSwap(nil, &err)
	}
}

// Err returns the first ErrExceeded of the budget, or nil.
func (b *Budget) Err() error {
	if b == nil {
		return nil
	}
	if err := b.err.Load(); err != nil {
		return *err
	}
	return nil
}
