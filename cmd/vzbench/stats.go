package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"sync"
	"time"
)

// percentile returns the nearest-rank percentile p of the samples, or 0 if there are none.
func percentile(samples []float64, p float64) float64 {
	if len(samples) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(samples))
	rank := int(math.Ceil(p / 100 * float64(len(s))))
	return s[min(max(rank, 1), len(s))-1]
}

// median returns the median of the samples, or 0 if there are none.
func median(samples []float64) float64 {
	if len(samples) == 0 {
		return 0
	}
	s := slices.Sorted(slices.Values(samples))
	if n := len(s); n%2 == 0 {
		return (s[n/2-1] + s[n/2]) / 2
	}
	return s[len(s)/2]
}

// longestGap returns the longest interval between consecutive times in at that overlaps from..to. All times are Unix
// nanoseconds. It fails if no time precedes from or follows to, because the gap is then unknown.
func longestGap(at []int64, from, to int64) (time.Duration, error) {
	if len(at) == 0 || at[0] > from {
		return 0, errors.New("nothing was received before the migration")
	}
	if at[len(at)-1] < to {
		return 0, errors.New("nothing was received after the migration")
	}
	var longest time.Duration
	for i := 1; i < len(at); i++ {
		if at[i] >= from && at[i-1] <= to {
			longest = max(longest, time.Duration(at[i]-at[i-1]))
		}
	}
	return longest, nil
}

// series is a list of arrival times. It is safe for concurrent use.
type series struct {
	mu  sync.Mutex
	at  []int64 // Unix nanoseconds, ascending
	err error   // why the series ended
}

func (s *series) add(ns int64) {
	s.mu.Lock()
	s.at = append(s.at, ns)
	s.mu.Unlock()
}

func (s *series) end(err error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = err
	}
	s.mu.Unlock()
}

// last returns the latest time, or 0, and the error that ended the series, if any.
func (s *series) last() (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.at) == 0 {
		return 0, s.err
	}
	return s.at[len(s.at)-1], s.err
}

func (s *series) ended() bool {
	_, err := s.last()
	return err != nil
}

// readRecords collects the times of the records that run writes, until ctx is done. run returns why it ended.
func readRecords(ctx context.Context, run func(out io.Writer) error) *series {
	s := &series{}
	r, w, err := os.Pipe()
	if err != nil {
		s.end(err)
		return s
	}
	go func() {
		defer r.Close()
		var record [16]byte
		for ctx.Err() == nil {
			if _, err := io.ReadFull(r, record[:]); err != nil {
				return
			}
			s.add(int64(binary.LittleEndian.Uint64(record[8:])))
		}
	}()
	go func() {
		defer w.Close()
		s.end(run(w))
	}()
	return s
}

// waitFor waits for an arrival after the given time.
func (s *series) waitFor(ctx context.Context, what string, after int64) error {
	return waitUntil(ctx, what, 5*time.Millisecond, func() (bool, error) {
		last, err := s.last()
		return last > after, err
	})
}

// times returns a copy of the times received so far.
func (s *series) times() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.at)
}

// waitTimeout limits waits that normally take a few seconds at most.
const waitTimeout = 60 * time.Second

// waitUntil polls until the function returns true or an error.
func waitUntil(ctx context.Context, what string, every time.Duration, ask func() (bool, error)) error {
	return waitWithin(ctx, waitTimeout, what, every, ask)
}

// copyTimeout limits waits that include the copy of a template or a disk.
const copyTimeout = 5 * time.Minute

func waitWithin(
	ctx context.Context, limit time.Duration, what string, every time.Duration, ask func() (bool, error),
) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		if yes, err := ask(); yes || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		case <-tick.C:
		}
	}
}

// ms converts a duration to milliseconds.
func ms(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

func last(s []float64) float64 { return s[len(s)-1] }

// alternate calls measure for each side, in pairs whose order alternates.
func alternate[T any](sides []T, pairs int, measure func(T) error) error {
	order := slices.Clone(sides)
	for range pairs {
		for _, v := range order {
			if err := measure(v); err != nil {
				return err
			}
		}
		slices.Reverse(order)
	}
	return nil
}
