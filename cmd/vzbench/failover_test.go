package main

import (
	"testing"
	"time"
)

func TestLostWrites(t *testing.T) {
	acks := []int64{100, 200, 350}
	for kept, want := range map[int]time.Duration{0: -1, 1: 250, 2: 150, 3: 0, 4: 0, 5: -1} {
		if got, err := lostWrites(acks, kept); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("%d blocks kept: lost %v, %v; want %v", kept, got, err, want)
		}
	}
}
