package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// simHost is the state of a host that survives its agent. Part of it also survives a power loss.
type simHost struct {
	s      *sim
	index  int
	name   string
	agent  *simAgent // nil: dead
	life   int       // number of agent starts
	back   time.Time // when the next agent starts
	boots  int
	bootID string

	// The kernel.
	ct      *simProc
	adopted bool // runc knows that it runs
	frozen  bool // the cgroup, with or without processes
	open    bool // the port
	criu    []*simCRIU
	stage   *simStage     // see staged
	ended   chan struct{} // closed when init or a criu ends
	applied uint64        // the generation that the reconciler has applied; kept on a tmpfs

	// The disk.
	disk  *simDisk
	layer *simLayer

	replica  int // index into the log of states
	fails    string
	killNext bool
}

// simProc is the container's processes with their memory: a counter.
type simProc struct {
	lineage, n int
	restoring  bool // CRIU still traces it
	lacks      bool // post-copy: it may run, and blocks on missing pages
	zeros      bool // its userfaultfd is closed, so missing pages read as zeros
	infected   bool // a killed CRIU has left detectable code in it
	doomed     bool // the same, but undetectable: it exits when it is thawed
}

// simLayer is a private layer with fixed content and a file with the counter.
type simLayer struct {
	base, baseDurable bool
	n                 int
	durable           bool
	durableN          int
}

func newSimHost(s *sim, index int, name string) *simHost {
	h := &simHost{s: s, index: index, name: name, ended: make(chan struct{}), applied: 1, bootID: name + "0"}
	h.disk = newSimDisk(h)
	return h
}

func (h *simHost) describe() string {
	out := fmt.Sprintf("frozen=%v open=%v adopted=%v", h.frozen, h.open, h.adopted)
	if h.ct != nil {
		out += fmt.Sprintf(" processes %+v", *h.ct)
	}
	if h.layer != nil {
		out += fmt.Sprintf(" layer %+v", *h.layer)
	}
	return out
}

// able reports whether the copy can run.
func (h *simHost) able() bool { return h.ct != nil && !h.frozen && !h.ct.restoring }

func (h *simHost) somethingEnded() {
	old := h.ended
	h.ended = make(chan struct{})
	close(old)
}

// end kills the container's processes.
func (h *simHost) end() {
	h.ct, h.adopted = nil, false
	h.somethingEnded()
}

// release frees all of a container but its layer.
func (h *simHost) release() {
	if h.stage != nil {
		h.stage.orphaned = true
	}
	h.end()
	h.frozen, h.open = false, false
}

func (h *simHost) powerLoss() {
	h.die()
	s := h.s
	if l := h.layer; l != nil {
		l.base, l.n = l.baseDurable, l.durableN
		if !l.baseDurable {
			h.layer = nil
		}
	}
	s.excused++
	h.criu = nil
	h.release()
	h.boots++
	h.bootID = fmt.Sprint(h.name, h.boots)
	h.applied = 0
	h.disk.powerLoss()
	for _, c := range s.conns {
		for _, e := range c.ends {
			if e.h == h && e.gone.IsZero() {
				e.gone = time.Now()
			}
		}
	}
}

// events lists what can happen on the host by itself.
func (h *simHost) events() []*event {
	var out []*event
	if h.agent == nil && time.Now().After(h.back) {
		out = append(out, &event{key: "the agent starts on " + h.name, run: h.start})
	}
	for _, c := range h.criu {
		if c.waits() {
			continue
		}
		out = append(out, &event{key: fmt.Sprintf("criu %s on %s: step %d", c.what, h.name, c.step), run: c.next})
	}
	if h.agent != nil && h.replica < len(h.s.log)-1 && h.s.link(h.name, "L") {
		out = append(out, &event{key: fmt.Sprintf("%s learns state %d", h.name, h.replica+1), run: func() {
			h.replica++
			old := h.agent.changed
			h.agent.changed = make(chan struct{})
			close(old)
		}})
	}
	return out
}

// simKernel is the simulated runtime. It implements the roles of Host, and Copier.
type simKernel struct {
	a   *simAgent
	who string
}

func (k simKernel) do(what string, f func(h *simHost) error) error {
	return k.a.do(k.who+what, func() error { return f(k.a.h) })
}

func (k simKernel) Status(int) (st runtime.Status, err error) {
	err = k.do("status", func(h *simHost) error {
		if h.ct != nil && h.adopted {
			st = runtime.Status{Running: true, Frozen: h.frozen, PID: 1}
		}
		return nil
	})
	return st, err
}

func (k simKernel) Scan(int, ...runtime.DirMount) (runtime.Scan, error) {
	return runtime.Scan{Init: 1}, nil
}

func (k simKernel) Recheck(int) (runtime.Scan, error) { return runtime.Scan{}, nil }

func (k simKernel) ExecProcesses(int) ([]runtime.Process, error) { return nil, nil }

func (k simKernel) PIDs(int) ([]int, error) { return []int{1}, nil }

func (k simKernel) PrepareCheckpoint(int, string) error { return nil }

func (k simKernel) BeginCheckpoint(runtime.Spec, string, string, *runtime.Pages, bool) error {
	return nil
}

func (k simKernel) Broken(int) (broken bool, err error) {
	err = k.do("broken", func(h *simHost) error { broken = h.ct != nil && h.ct.infected; return nil })
	return broken, err
}

func (k simKernel) Wait(ctx context.Context, _ int) error {
	h := k.a.h
	for {
		h.s.mu.Lock()
		ct, ended := h.ct, h.ended
		h.s.mu.Unlock()
		if ct == nil {
			return nil
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (k simKernel) Freeze(context.Context, int) error {
	err := k.do("freeze", func(h *simHost) error {
		if h.ct == nil {
			return runtime.ErrNotRunning
		}
		h.frozen = true
		return nil
	})
	if err != nil {
		return err
	}
	return k.do("close the port", func(h *simHost) error { h.open = false; return nil })
}

func (k simKernel) AssertFrozen(context.Context, int) (thawed bool, err error) {
	err = k.do("assert frozen", func(h *simHost) error { thawed, h.frozen = !h.frozen, true; return nil })
	return thawed, err
}

func (k simKernel) Thaw(context.Context, runtime.Spec) error {
	if err := k.do("open the port", func(h *simHost) error { h.open = true; return nil }); err != nil {
		return err
	}
	return k.do("thaw", (*simHost).thaw)
}

func (h *simHost) thaw() error {
	h.frozen = false
	if h.ct != nil && h.ct.doomed {
		h.end()
	}
	return nil
}

func (k simKernel) Root(context.Context, runtime.Spec) (string, error) { return "/root", nil }

func (k simKernel) Start(context.Context, runtime.Spec) error {
	running := false
	err := k.do("start: clean", func(h *simHost) error {
		if running = h.ct != nil && h.adopted; !running {
			h.release()
		}
		return nil
	})
	if err != nil || running {
		return err
	}
	return k.do("start", func(h *simHost) error {
		if h.layer == nil {
			h.layer = &simLayer{}
		}
		s := h.s
		if !h.layer.base || h.layer.n < s.synced {
			s.violate("a start on %s from the layer %+v, %d was acknowledged as on disk", h.name, *h.layer, s.synced)
		}
		s.lineage++
		h.ct, h.adopted, h.open, h.frozen = &simProc{lineage: s.lineage, n: h.layer.n}, true, true, false
		return nil
	})
}

func (k simKernel) Stop(context.Context, int, time.Duration) error {
	return k.do("stop", func(h *simHost) error {
		if h.ct != nil {
			h.s.excused++
			h.layer.durable, h.layer.durableN = h.layer.baseDurable || h.layer.durable, h.layer.n
		}
		h.release()
		return nil
	})
}

func (k simKernel) Kill(context.Context, int) error {
	return k.do("kill", func(h *simHost) error { h.release(); return nil })
}

func (simKernel) RemoveImages(string) error { return nil }

func (k simKernel) Destroy(ctx context.Context, id int) error {
	if err := k.Kill(ctx, id); err != nil {
		return err
	}
	return k.do("remove the layer", func(h *simHost) error { h.layer = nil; return nil })
}

func (k simKernel) ClassifyDiskFull(_ int, err error) error { return err }

func (k simKernel) PrepareRestore(context.Context, runtime.Spec, string) error {
	return k.do("prepare restore", func(h *simHost) error {
		if h.ct != nil {
			return errors.New("something runs in the cgroup")
		}
		h.frozen = false
		return nil
	})
}

func (k simKernel) Resume(_ context.Context, _ runtime.Spec, opened func()) error {
	err := k.do("open the port", func(h *simHost) error {
		if h.ct == nil {
			return errors.New("there is no network namespace")
		}
		h.open = true
		return nil
	})
	if err != nil {
		return err
	}
	opened()
	return k.do("thaw", (*simHost).thaw)
}

// simCopy is both sides of the copy of a simulated layer.
type simCopy struct{ k simKernel }

func (k simKernel) Read(runtime.Spec, []string) (DiskSender, error) { return simCopy{k}, nil }

func (k simKernel) Write(runtime.Spec, []string, []int64) (DiskReceiver, error) {
	return simCopy{k}, k.do("create the layer", func(h *simHost) error {
		if h.layer == nil {
			h.layer = &simLayer{}
		}
		return nil
	})
}

func (simCopy) Sizes() []int64                             { return nil }
func (simCopy) Offer(io.Writer, bool) error                { return nil }
func (simCopy) SkipHistory(int) error                      { return nil }
func (simCopy) AssumeOffered(int) error                    { return nil }
func (simCopy) Consider(context.Context, io.Reader) error  { return nil }
func (simCopy) Learn(io.Reader) error                      { return nil }
func (simCopy) Checksums(context.Context, io.Writer) error { return nil }
func (simCopy) AllowUndo(string) error                     { return nil }
func (simCopy) Undo() error                                { return nil }
func (simCopy) Release() error                             { return nil }
func (simCopy) Close() error                               { return nil }

func (simCopy) SendTree(context.Context, io.Writer, string, ...string) error { return nil }
func (simCopy) ReceiveTree(context.Context, io.Reader, string) error         { return nil }

func (c simCopy) Send(_ context.Context, w io.Writer, _ bool) (int64, error) {
	var b []byte
	err := c.k.do("read the layer", func(h *simHost) (err error) {
		if h.layer == nil {
			return errors.New("there is no layer")
		}
		b, err = json.Marshal(h.layer.n)
		return err
	})
	if err == nil {
		_, err = w.Write(b)
	}
	return int64(len(b)), err
}

func (c simCopy) Receive(_ context.Context, r io.Reader) (int64, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return 0, err
	}
	return int64(len(b)), c.k.do("write the layer", func(h *simHost) error {
		if h.layer == nil {
			return errors.New("there is no layer")
		}
		h.layer.base = true
		return json.Unmarshal(b, &h.layer.n)
	})
}

func (c simCopy) Sync() error {
	return c.k.do("sync the layer", func(h *simHost) error {
		if l := h.layer; l != nil {
			l.baseDurable, l.durable, l.durableN = l.base, l.base, l.n
		}
		return nil
	})
}
