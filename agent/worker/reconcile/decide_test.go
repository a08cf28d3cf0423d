package reconcile

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestDecide(t *testing.T) {
	limits := cluster.Limits{RAM: 1 << 20}
	// The base case is a container that host1 owns and runs. Each case changes only what it tests.
	ct := func(change func(*cluster.Container)) *cluster.Container {
		c := &cluster.Container{
			ID: 101, Status: cluster.Status{
				Host: "host1", Generation: 3, Desired: cluster.WantRunning, Epoch: 5, State: cluster.Running,
			}, Spec: cluster.Spec{Limits: limits},
		}
		if change != nil {
			change(c)
		}
		return c
	}
	did := applied.State{Generation: 3, Epoch: 5, Limits: limits}
	up, down := observedState{Running: true, Present: true, Applied: did}, observedState{Present: true, Applied: did}
	with := func(l observedState, change func(*observedState)) observedState {
		change(&l)
		return l
	}

	for name, c := range map[string]struct {
		c    *cluster.Container
		l    observedState
		want action
	}{
		"an unfinished import does not start at the boot": {
			ct(func(c *cluster.Container) {
				c.Template, c.OnBoot = cluster.ImportedOther, cluster.BootYes
				c.Desired, c.State = cluster.WantStopped, cluster.Stopped
			}), observedState{BootPending: true}, action{Do: doNothing},
		},
		"all is well": {ct(nil), up, action{Do: doNothing}},
		"what happened on the way here stays told": {
			ct(func(c *cluster.Container) { c.Detail = "restarted from disk" }), up, action{Do: doNothing},
		},
		"new": {
			ct(func(c *cluster.Container) { c.State, c.Epoch, c.Generation = cluster.Pending, 1, 1 }),
			observedState{},
			action{Do: doStart},
		},
		"new, to be stopped": {
			ct(func(c *cluster.Container) { c.State, c.Desired = cluster.Pending, cluster.WantStopped }),
			observedState{},
			action{Do: doReport, State: cluster.Stopped},
		},
		"started, not yet reported": {
			ct(func(c *cluster.Container) { c.State = cluster.Starting }), up,
			action{Do: doReport, State: cluster.Running},
		},
		"running after the agent's record was lost": {
			ct(nil), with(up, func(l *observedState) { l.Applied = applied.State{} }), action{Do: doAdopt},
		},
		"restart":                 {ct(func(c *cluster.Container) { c.Epoch = 6 }), up, action{Do: doStop}},
		"restart, stopped by now": {ct(func(c *cluster.Container) { c.Epoch = 6 }), down, action{Do: doStart}},
		"stop": {
			ct(func(c *cluster.Container) { c.Desired, c.Epoch = cluster.WantStopped, 6 }), up, action{Do: doStop},
		},
		"stopped, not yet reported": {
			ct(func(c *cluster.Container) { c.Desired = cluster.WantStopped }), down,
			action{Do: doReport, State: cluster.Stopped},
		},
		"stopped by an agent that died": {
			ct(func(c *cluster.Container) { c.Desired = cluster.WantStopped }),
			with(down, func(l *observedState) { l.Leftover = true }),
			action{Do: doCleanUp},
		},
		"init ended by itself": {ct(nil), down, action{Do: doHandleExit}},
		"init ended, taken note of": {
			ct(nil), with(down, func(l *observedState) { l.Applied.Failed = "why" }),
			action{Do: doReport, State: cluster.Failed, Detail: "why"},
		},
		"failed and reported": {
			ct(func(c *cluster.Container) { c.State, c.Detail = cluster.Failed, "why" }),
			with(down, func(l *observedState) { l.Applied.Failed = "why" }),
			action{Do: doNothing},
		},
		"failed, to be started again": {
			ct(func(c *cluster.Container) { c.State, c.Epoch = cluster.Failed, 6 }),
			with(down, func(l *observedState) { l.Applied.Failed = "why" }),
			action{Do: doStart},
		},
		"after a reboot": {
			ct(nil), with(down, func(l *observedState) { l.Applied = applied.State{} }),
			action{Do: doStart, Detail: "restarted from disk: its host went down while it was running"},
		},
		"after a reboot during its start": {
			ct(func(c *cluster.Container) { c.State = cluster.Starting }),
			with(down, func(l *observedState) { l.Applied = applied.State{} }),
			action{Do: doStart},
		},
		"new limits": {ct(func(c *cluster.Container) { c.Limits.RAM = 2 << 20 }), up, action{Do: doUpdate}},
		"another resolver": {
			ct(func(c *cluster.Container) { c.NameServers = []string{"10.0.0.1"} }), up, action{Do: doResolve},
		},
		"no resolver of its own any more": {
			ct(nil), with(up, func(l *observedState) { l.Applied.DNS = "10.0.0.1|" }), action{Do: doResolve},
		},
		"destroy, running": {
			ct(func(c *cluster.Container) { c.Desired = cluster.WantDestroyed }), up, action{Do: doStop},
		},
		"destroy, stopped": {
			ct(func(c *cluster.Container) { c.Desired = cluster.WantDestroyed }), down, action{Do: doDestroy},
		},
		"another's copy":  {ct(func(c *cluster.Container) { c.Host = "host2" }), up, action{Do: doRelease}},
		"another's layer": {ct(func(c *cluster.Container) { c.Host = "host2" }), down, action{Do: doRelease}},
		"another's, all is well": {
			ct(func(c *cluster.Container) { c.Host = "host2" }), observedState{}, action{Do: doNothing},
		},
		"nobody's copy":     {nil, up, action{Do: doRelease}},
		"nobody's, nothing": {nil, observedState{}, action{Do: doNothing}},
		"a copy on its way in or out is left alone": {
			ct(func(c *cluster.Container) { c.Host, c.Operation = "host2", "op" }),
			with(up, func(l *observedState) { l.Migrating = true }),
			action{Do: doNothing},
		},
		"a migration that the replica has not seen the record of": {
			nil, with(up, func(l *observedState) { l.Migrating = true }), action{Do: doNothing},
		},
		"its own migration, not yet committed": {
			ct(func(c *cluster.Container) { c.Operation = "op" }),
			with(up, func(l *observedState) { l.Migrating = true }),
			action{Do: doNothing},
		},
		"stop is not carried out during a migration": {
			ct(func(c *cluster.Container) { c.Operation, c.Desired = "op", cluster.WantStopped }), up,
			action{Do: doNothing},
		},
		"handed over to this host": {
			ct(func(c *cluster.Container) { c.Operation, c.Generation = "op", 4 }),
			with(up, func(l *observedState) { l.Migrating = true }),
			action{Do: doAdopt},
		},
		"handed over, not running yet": {
			ct(func(c *cluster.Container) { c.Operation, c.Generation = "op", 4 }),
			with(down, func(l *observedState) { l.Migrating = true }),
			action{Do: doNothing},
		},
		"came back stopped with an old record": {
			ct(func(c *cluster.Container) { c.Generation = 5 }), down, action{Do: doStart},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if got := decide("host1", c.c, c.l); got != c.want {
				t.Errorf("decide says %+v, want %+v", got, c.want)
			}
		})
	}
}

// Applying decide's actions repeatedly must converge from every initial state.
func TestDecideConverges(t *testing.T) {
	for _, desired := range []cluster.Desired{cluster.WantRunning, cluster.WantStopped, cluster.WantDestroyed} {
		for _, running := range []bool{true, false} {
			for _, old := range []applied.State{
				{}, {Generation: 1, Epoch: 1}, {Generation: 1, Epoch: 2}, {Generation: 1, Epoch: 2, Failed: "why"},
			} {
				c := &cluster.Container{
					ID: 101, Status: cluster.Status{
						Host: "host1", Generation: 1, Epoch: 2, Desired: desired, State: cluster.Pending,
					},
				}
				l := observedState{Running: running, Present: true, Applied: old}
				steps := 0
				for ; steps < 10 && c != nil; steps++ {
					a := decide("host1", c, l)
					if a.Do == doNothing {
						break
					}
					simulateAction(&c, &l, a)
				}
				if steps == 10 {
					t.Errorf("wanted %s, running %v, %+v: no rest after %d steps", desired, running, old, steps)
				}
				ended := old.Epoch == 2 && !running // it was started in this epoch and has exited
				if c != nil && l.Running != (desired == cluster.WantRunning && !ended) {
					t.Errorf("wanted %s, running %v, %+v: in the end running is %v and the state %s", desired, running,
						old, l.Running, c.State)
				}
				if (c == nil) != (desired == cluster.WantDestroyed) {
					t.Errorf("wanted %s: in the end the record is %+v", desired, c)
				}
			}
		}
	}
}

func TestARestartBeforeTheAdoptionIsCarriedOut(t *testing.T) {
	for epoch, want := range map[uint64]verb{5: doResolve, 6: doStop} {
		c := &cluster.Container{
			Status: cluster.Status{
				Host: "a", Generation: 2, Epoch: epoch,
				Desired: cluster.WantRunning, State: cluster.Running,
			}, Arrival: cluster.Arrival{Generation: 2, Epoch: 5},
		}
		l := observedState{Running: true}
		simulateAction(&c, &l, decide("a", c, l))
		if got := decide("a", c, l).Do; got != want {
			t.Errorf("in epoch %d, %s follows the adoption, want %s", epoch, got, want)
		}
	}
}

func simulateAction(c **cluster.Container, l *observedState, a action) {
	switch a.Do {
	case doAdopt:
		l.Applied = adopted(*c, l.Applied)
	case doStart:
		l.Running, l.Applied = true, applied.State{Generation: (*c).Generation, Epoch: (*c).Epoch, Limits: (*c).Limits}
	case doStop:
		l.Running = false
	case doHandleExit:
		l.Applied.Failed = "it ended"
	case doUpdate:
		l.Applied.Limits = (*c).Limits
	case doResolve:
		l.Applied.DNS = ""
	case doReport:
		(*c).State, (*c).Detail = a.State, a.Detail
	case doDestroy:
		*c = nil
	}
}

func TestDecideWithSavedMemory(t *testing.T) {
	ct := func(want cluster.Desired, state cluster.ContainerState) *cluster.Container {
		return &cluster.Container{
			ID: 101, Status: cluster.Status{Host: "host1", Generation: 3, Epoch: 5, Desired: want, State: state},
		}
	}
	did := applied.State{Generation: 3, Epoch: 5}
	for name, c := range map[string]struct {
		c    *cluster.Container
		l    observedState
		want verb
	}{
		"to be suspended": {
			ct(cluster.WantSuspended, cluster.Running), observedState{Running: true, Applied: did}, doSuspend,
		},
		"cut off behind its checkpoint": {
			ct(cluster.WantSuspended, cluster.Running),
			observedState{Running: true, Memory: runtime.Suspended, Applied: did},
			doSuspend,
		},
		"suspended, not yet reported": {
			ct(cluster.WantSuspended, cluster.Running),
			observedState{Memory: runtime.Suspended, Applied: did},
			doReport,
		},
		"suspended": {
			ct(cluster.WantSuspended, cluster.Suspended), observedState{Memory: runtime.Suspended}, doNothing,
		},
		"it ended before": {ct(cluster.WantSuspended, cluster.Running), observedState{Applied: did}, doReport},
		"to resume": {
			ct(cluster.WantRunning, cluster.Suspended), observedState{Memory: runtime.Suspended}, doStart,
		},
		"a resume was cut off": {
			ct(cluster.WantRunning, cluster.Starting),
			observedState{Running: true, Memory: runtime.Resuming, Applied: did},
			doStart,
		},
		"its host went down while it resumed": {
			ct(cluster.WantRunning, cluster.Starting), observedState{Memory: runtime.Resuming}, doStart,
		},
		"to be stopped for good": {
			ct(cluster.WantStopped, cluster.Suspended), observedState{Memory: runtime.Suspended}, doDropMemory,
		},
		"a local operation": {
			ct(cluster.WantRunning, cluster.Running), observedState{Running: true, Task: true, Applied: did}, doTask,
		},
		"a local operation on what is to stop": {
			ct(cluster.WantStopped, cluster.Running), observedState{Running: true, Task: true}, doTask,
		},
	} {
		if got := decide("host1", c.c, c.l).Do; got != c.want {
			t.Errorf("%s: it does %s, want %s", name, got, c.want)
		}
	}
}

func TestRestartEndsBeforeASuspend(t *testing.T) {
	c := &cluster.Container{Status: cluster.Status{Desired: cluster.WantSuspended, State: cluster.Stopping}}
	if got := getSuspended(c, observedState{}); got.Do != doStart {
		t.Errorf("after the shutdown of the restart, the action is %+v", got)
	}
}

func TestOnlyFaultsOfTheHostMayPass(t *testing.T) {
	for cause, want := range map[error]bool{
		exec.Command("/missing/criu").Run():                    true,
		exec.Command("missing-criu").Run():                     true,
		errors.New("criu: Cannot allocate memory"):             true,
		errors.New("criu: signal: killed"):                     true,
		errors.New("criu: Magic doesn't match for pstree.img"): false,
	} {
		if got := mayPass(runtime.ResumeError{Err: cause}); got != want {
			t.Errorf("%v: got %t", cause, got)
		}
	}
}

func TestFailedResizeIsRepeated(t *testing.T) {
	var l observedState
	l.Applied.VolumesError = "no space"
	c := &cluster.Container{}
	c.Pending = l.Applied.Pending()
	first := showPending(c, l)
	l.Uptime = first.Wake
	if second := showPending(c, l); first.Do != doNothing || second.Do != doResize {
		t.Errorf("it decides on %s, and after %s on %s", first.Do, first.Wake, second.Do)
	}
}
