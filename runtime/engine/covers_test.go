package engine_test

import (
	"strings"
	"testing"
)

// Nothing in /proc and /sys names a loop device, before and after a restore. Each container's disk is one.
func TestOtherDisksAreHidden(t *testing.T) {
	h, s := newHost(t)
	const probe = `find /sys /proc -path '/proc/[0-9]*' -prune -o \( -name 'loop[0-9]*' -o -name '7:*' -path '*/b[dl]*' \) -print 2>/dev/null
		grep -s loop /proc/partitions /proc/diskstats; touch /sys/block/x /sys/fs/x 2>/dev/null && echo writable; true`
	s.Nesting = true // shows that the probe finds them
	must(t, h.Lifecycle.Start(t.Context(), s))
	if got := h.run(probe); !strings.Contains(got, "/sys/fs/ext4/loop") {
		t.Fatalf("with nesting it finds only:\n%s", got)
	}
	s.Nesting = false
	must(t, h.Lifecycle.Kill(t.Context(), 101))
	for _, when := range []string{"a boot", "a restore"} {
		must(t, h.Lifecycle.Start(t.Context(), s))
		if got := h.run(probe); got != "" {
			t.Errorf("after %s it finds:\n%s", when, got)
		}
		must(t, h.Suspender.Suspend(t.Context(), s))
	}
}
