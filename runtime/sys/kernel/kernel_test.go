package kernel

import (
	"testing"
	"time"
)

func TestBootTimeAdvancesLikeTheMonotonicClock(t *testing.T) {
	before := BootTime()
	elapsed := time.Since(time.Now())
	if after := BootTime(); before <= 0 || after-before < elapsed {
		t.Errorf("it went from %v to %v in %v", before, after, elapsed)
	}
}

func TestBootIDIsAUUID(t *testing.T) {
	if id := BootID(); len(id) != 36 {
		t.Errorf("got %q", id)
	}
}
