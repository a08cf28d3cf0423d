package engine_test

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// expect fails unless Status reports the holders of the freezer, and the kernel has frozen the container if there is
// one.
func (h *host) expect(when string, paused, frozen bool) {
	h.Helper()
	st, err := h.Inspector.Status(101)
	must(h.T, err)
	still, err := h.cfg.Cgroups.Frozen(101)
	must(h.T, err)
	if st.Paused != paused || st.Frozen != frozen || still != (paused || frozen) {
		h.Fatalf("%s: the status is %+v, and the cgroup is frozen: %v", when, st, still)
	}
}

func TestPauseSharesTheFreezer(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Fencer.Pause(ctx, 101)) // it does not run
	must(t, h.Lifecycle.Start(ctx, s))
	count := h.counting()
	steps := map[rune]func() error{
		'p': func() error { return h.Fencer.Pause(ctx, 101) },
		'u': func() error { return h.Fencer.Unpause(ctx, s) },
		'f': func() error { return h.Checkpointer.Freeze(ctx, 101) },
		't': func() error { return h.Checkpointer.Thaw(ctx, s) },
		'w': func() error { return h.Checkpointer.WhileFrozen(ctx, 101, func() error { return nil }) },
	}
	for _, restart := range []bool{false, true} {
		for _, order := range []string{"ppuu", "fptu", "fput", "fut", "ptu", "pwu"} {
			var paused, frozen bool
			for i, step := range order {
				must(t, steps[step]())
				paused, frozen = step == 'p' || paused && step != 'u', step == 'f' || frozen && step != 't'
				if restart {
					h.rewire()
				}
				h.expect(order[:i+1], paused, frozen)
			}
		}
	}

	must(t, h.Checkpointer.WhileFrozen(ctx, 101, steps['p']))
	h.expect("paused during a sync", true, false)
	if _, err := h.Execer.Exec(ctx, 101, runtime.ExecOptions{Args: []string{"true"}}); !errors.Is(err,
		runtime.ErrFenced) {
		t.Errorf("exec in a paused container: %v", err)
	}
	if err := h.Suspender.Suspend(ctx, s); !errors.Is(err, runtime.ErrFenced) {
		t.Errorf("suspend of a paused container: %v", err)
	}
	h.expect("after a refused suspend", true, false)
	at := count()
	must(t, h.Checkpointer.WhileFrozen(ctx, 101, func() error {
		defer h.expect("unpaused during a sync", false, true)
		return steps['u']()
	}))
	h.eventually("it continues", func() bool { return count() > at })

	must(t, steps['p']())
	must(t, h.Lifecycle.Stop(ctx, 101, 0))
	h.rewire()
	must(t, h.Lifecycle.Start(ctx, s))
	h.expect("after a restart", false, false)
	must(t, steps['p']())
	must(t, h.Directories.Destroy(ctx, 101))
	if left := h.leftovers(); len(left) > 0 {
		t.Errorf("it has left %v", left)
	}
}
