package sleep

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Handlers returns the handlers of the routes that k serves.
func (k *Manager) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerSleep:     rpc.JSON(k.handleSleep),
		api.RoutePeerWake:      rpc.WithBody(k.handleWake),
		api.RoutePeerHoldSleep: rpc.JSON(k.handleHold),
		api.RoutePeerAwake:     rpc.JSON(k.handleAwake),
	}
}

// Waking returns a handler that wakes the container {id} for a cause, and keeps it awake while next serves the request.
func (k *Manager) Waking(cause string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		id, err := rpc.CTID(r)
		if err == nil {
			var done func()
			done, err = k.use(r.Context(), id, cause)
			defer done()
		}
		if err != nil {
			rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
			return
		}
		next(w, r)
	}
}

// use wakes a container if it sleeps, and keeps it awake until done is called, which is also due after an error.
func (k *Manager) use(ctx context.Context, id int, cause string) (done func(), err error) {
	var falling bool
	k.with(id, func(e *entry) {
		e.sessions++
		falling = e.falling
		e.rest = time.Time{}
	})
	done = func() {
		k.with(id, func(e *entry) { e.sessions--; e.touch(time.Now(), "had a session", wholeTime) })
	}
	c := k.Store.State().Container(id)
	if c == nil {
		return done, nil
	}
	awake := !falling && c.State != cluster.Sleeping && k.Applied.Get(id).Asleep == nil
	if awake {
		return done, nil
	}
	call := k.wake(id, cause, false)
	for ; call == nil; call = k.wake(id, cause, false) { // another wake has failed just now
		if err := wait.Sleep(ctx, restTime); err != nil {
			return done, err
		}
	}
	select {
	case <-ctx.Done():
		return done, ctx.Err()
	case <-call.done:
	}
	switch {
	case errors.Is(call.err, errGone):
		err = api.Errorf(api.CodeConflict, "try again", "%s did not wake here: %v", c.Ref(), errGone)
	case call.err != nil:
		err = api.Errorf(api.CodeFailed, "see 'vzcluster events "+c.Key()+"'", "failed to wake %s: %s", c.Ref(),
			runtime.Explain(call.err, k.Host))
	}
	return done, err
}

func (k *Manager) owned(r *http.Request) (*cluster.Container, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	return k.Store.Owned(r.Context(), id)
}

func (k *Manager) handleWake(r *http.Request, req peer.WakeRequest) (any, error) {
	c, err := k.owned(r)
	if err != nil {
		return nil, err
	}
	done, err := k.use(r.Context(), c.ID, req.Cause)
	defer done()
	if err != nil || len(req.Frames) == 0 {
		return nil, err
	}
	spec, err := k.Spec(c)
	if err != nil {
		return nil, err
	}
	return nil, k.Sleeper.Deliver(spec, req.Frames)
}

const (
	// requestTimeout is how long a request to sleep waits for a session, a connection or another step to end.
	requestTimeout = 2 * time.Second
	// bootTimeout is how long it waits for a boot, before whose end it is not known which ports have services.
	bootTimeout = 20 * time.Second
	// holdTime is how long the leader has to begin a migration after handleHold.
	holdTime = 2 * time.Second
)

func (k *Manager) handleSleep(r *http.Request) (any, error) {
	c, err := k.owned(r)
	if err != nil {
		return nil, err
	}
	if a := k.Applied.Get(c.ID); a.Asleep == nil && a.Woke == nil {
		spec, _ := k.Spec(c) // the checkpoint reports the error
		booting, cancel := context.WithTimeout(r.Context(), bootTimeout)
		k.Sleeper.WaitBooted(booting, spec)
		cancel()
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
	}
	ctx := context.WithoutCancel(r.Context()) // a checkpoint that has begun must end
	for end := time.Now().Add(requestTimeout); ; {
		var sessions int
		var asleep bool
		k.with(c.ID, func(e *entry) { asleep = e.waking == nil && k.Applied.Get(c.ID).Asleep != nil })
		claimed := k.claim(c.ID, func(e *entry) bool {
			sessions = e.sessions
			now := k.Store.State().Container(c.ID) // its last wake must be reported first, or it would not be counted
			reportedAwake := now != nil && now.State != cluster.Sleeping
			return sessions == 0 && k.Applied.Get(c.ID).Asleep == nil && reportedAwake
		})
		switch {
		case claimed:
			err = k.sleep(ctx, c, true)
		case sessions > 0:
			err = activeError(openSession)
		case asleep:
			return nil, nil
		default:
			err = worker.ErrBusy
		}
		passes := errors.As(err, new(activeError)) || errors.Is(err, worker.ErrBusy)
		switch {
		case err == nil:
			return nil, nil
		case errors.Is(err, cluster.ErrQuota):
			return nil, api.Errorf(api.CodeQuota, "it is still running", "%s cannot sleep: %v", c.Ref(), err)
		case !passes:
			return nil, api.Errorf(api.CodeRefused, "it is still running", "%s cannot sleep: %s", c.Ref(),
				runtime.Explain(err, k.Host))
		case time.Now().After(end) || wait.Sleep(r.Context(), 100*time.Millisecond) != nil:
			return nil, api.Errorf(api.CodeConflict, "try again when it is idle", "%s cannot sleep now: %s", c.Ref(),
				api.OneLine(err.Error()))
		}
	}
}

// handleHold delays the next transition of a container, and waits until the state shows its last one. The mode of a
// migration depends on that state.
func (k *Manager) handleHold(r *http.Request) (any, error) {
	c, err := k.owned(r)
	for settled := false; err == nil && !settled; {
		k.with(c.ID, func(e *entry) {
			now := k.Store.State().Container(c.ID)
			e.held = time.Now().Add(holdTime)
			asleep := k.Applied.Get(c.ID).Asleep != nil
			reported := now == nil || (now.State == cluster.Sleeping) == asleep
			settled = !e.falling && !e.admitted && reported
		})
		if !settled {
			err = wait.Sleep(r.Context(), 20*time.Millisecond)
		}
	}
	return nil, err
}

// handleAwake says why a container does not sleep.
func (k *Manager) handleAwake(r *http.Request) (any, error) {
	c, err := k.owned(r)
	if err != nil {
		return nil, err
	}
	var why string
	k.with(c.ID, func(e *entry) { why = e.awake(time.Now(), c.SleepSettings, e.idleTime(c.SleepSettings)) })
	if b := c.Preflight; b != nil && len(b.Blockers) > 0 { // some block only a migration
		if blocker, _ := k.Blocker(r.Context(), c.ID); blocker != "" {
			why = cannotCheckpoint + blocker
		}
	}
	if why == "" {
		why = "it is about to fall asleep"
	}
	return why, nil
}
