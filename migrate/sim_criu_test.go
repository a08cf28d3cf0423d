package migrate

import (
	"context"
	"encoding/json"
	"errors"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// simCRIU is a running CRIU. It survives its agent until it next needs an answer from it.
type simCRIU struct {
	stage    *simStage // of a restore, or nil
	h        *simHost
	caller   *simAgent
	what     string // dump or restore
	images   string
	step     int
	ask      chan struct{} // "the images are complete", "it is restored"
	answer   chan error
	result   chan error
	answered bool // when the caller died
	lazy     bool // what it restores lacks memory
}

func (k simKernel) criu(what, images string) *simCRIU {
	c := &simCRIU{
		h: k.a.h, caller: k.a, what: what, images: images, ask: make(chan struct{}, 1), answer: make(chan error, 1),
		result: make(chan error, 1),
	}
	if err := k.do("start criu "+what, func(h *simHost) error { h.criu = append(h.criu, c); return nil }); err != nil {
		c.result <- err
	}
	return c
}

// end removes the process.
func (c *simCRIU) end(err error) {
	for i, other := range c.h.criu {
		if other == c {
			c.h.criu = append(c.h.criu[:i:i], c.h.criu[i+1:]...)
		}
	}
	c.result <- err
	c.h.somethingEnded()
}

// undo cleans up as a CRIU does that fails or has lost its caller.
func (c *simCRIU) undo(err error) {
	if c.what == "restore" {
		c.h.release()
	}
	c.end(err)
}

// kill kills it without cleanup.
func (c *simCRIU) kill() {
	h, s := c.h, c.h.s
	err := errors.New("criu was killed")
	switch {
	case c.what == "restore":
		h.release()
	case c.step > 0 && h.ct != nil:
		if s.chance(40) {
			s.logf("it thaws the container")
			_ = h.thaw()
		}
		if h.ct != nil && s.chance(25) {
			s.logf("it leaves the container damaged")
			switch s.rng.IntN(3) {
			case 0:
				h.ct.infected = true
			case 1:
				h.ct.doomed = true
			default:
				err = errors.Join(runtime.ErrBroken, err)
				h.ct.infected = true
			}
		}
	}
	c.end(err)
}

// next does the next step.
func (c *simCRIU) next() {
	h := c.h
	c.step++
	if c.step == 2 && h.killNext {
		h.killNext = false
		c.kill()
		return
	}
	if c.step == 1 && h.fails == c.what {
		h.fails = ""
		c.undo(errors.New("criu: an inotify watch cannot be dumped"))
		return
	}
	if c.asking() {
		return
	}
	var err error
	if c.what == "dump" {
		err = c.dump()
	} else {
		err = c.restore()
	}
	switch {
	case err != nil:
		c.undo(err)
	case c.step == 5:
		if c.what == "dump" && h.ct != nil && h.s.chance(5) {
			h.s.logf("it thaws the container although it succeeds")
			_ = h.thaw()
		}
		c.end(nil)
	}
}

// asking handles steps 3 and 4, the callback to the caller. It reports whether the step was one of them.
func (c *simCRIU) asking() bool {
	switch {
	case c.step != 3 && c.step != 4:
		return false
	case c.caller.dead && !c.answered:
		c.undo(errDead)
	case c.step == 3:
		c.ask <- struct{}{}
	default:
		if err := <-c.answer; err != nil {
			c.undo(err)
		}
	}
	return true
}

// waits reports whether it is blocked on its caller's answer.
func (c *simCRIU) waits() bool { return c.step == 3 && len(c.answer) == 0 && !c.caller.dead }

func (c *simCRIU) dump() error {
	h := c.h
	if h.ct == nil || !h.frozen {
		return errors.New("criu: not a frozen container")
	}
	if c.step != 2 {
		return nil
	}
	b, err := json.Marshal([]int{h.ct.lineage, h.ct.n})
	if err != nil {
		return err
	}
	if h.disk.names[c.images] == nil {
		return errors.New("criu: the images directory does not exist")
	}
	h.disk.change(func(n map[string]*inode) { n[filepath.Join(c.images, "pages-1.img")] = &inode{data: b} })
	return nil
}

func (c *simCRIU) restore() error {
	h := c.h
	if c.step == 5 && h.ct == nil {
		return errors.New("criu: the processes were killed")
	}
	if c.step == 5 {
		h.ct.restoring = false
	}
	if c.step != 2 {
		return nil
	}
	i := h.disk.names[filepath.Join(c.images, "pages-1.img")]
	if i == nil {
		return errors.New("criu: there are no images")
	}
	var memory []int
	if err := json.Unmarshal(i.data, &memory); err != nil || len(memory) != 2 {
		return errors.New("criu: the images are damaged")
	}
	if h.ct != nil {
		return errors.New("criu: a pid is taken")
	}
	if c.stage != nil && h.s.chance(3) {
		return errors.New("criu: Can't move staged pages")
	}
	h.ct = &simProc{lineage: memory[0], n: memory[1], restoring: true, lacks: c.lazy}
	h.adopted, h.open = false, false
	return nil
}

// unfilled returns the marker that says that post-copy has not fetched all memory.
func unfilled(images string) string { return filepath.Join(images, "unfilled") }

// simStage is the memory of a waiting CRIU. It ends with the agent that started that CRIU.
type simStage struct {
	runtime.Stage // the simulation has no rounds
	a             *simAgent
	orphaned      bool // the container's cgroup has been removed
}

func (k simKernel) Stage(runtime.Spec, string) (runtime.Stage, error) {
	stage := &simStage{a: k.a}
	err := k.do("stage", func(h *simHost) error {
		if h.s.chance(3) {
			return errors.New("criu has exited")
		}
		h.stage = stage
		return nil
	})
	if err != nil {
		return nil, err
	}
	return stage, nil
}

func (s *simStage) Close() {
	h := s.a.h
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if h.stage == s {
		h.stage = nil
	}
}

// staged returns the stage that is waiting for a restore, or nil.
func (h *simHost) staged() *simStage {
	if h.stage == nil || h.stage.a != h.agent {
		return nil
	}
	return h.stage
}

func (k simKernel) Complete(images string) (whole bool, err error) {
	err = k.do("whole?", func(h *simHost) error { whole = h.disk.names[unfilled(images)] == nil; return nil })
	return whole, err
}

func (k simKernel) Checkpoint(
	_ runtime.Spec, _, images string, _ *runtime.Pages, ready func(),
) ([]runtime.StepTime, error) {
	return nil, k.wait(k.criu("dump", images), func() error { ready(); return nil })
}

func (k simKernel) CheckpointLazily(s runtime.Spec, root, images string, ready func()) ([]runtime.StepTime, error) {
	return k.Checkpoint(s, root, images, nil, ready)
}

func (k simKernel) Restore(_ context.Context, _ runtime.Spec, images string) ([]runtime.StepTime, error) {
	return nil, k.restore(images, false)
}

func (k simKernel) RestoreLazily(_ context.Context, _ runtime.Spec, images string) ([]runtime.StepTime, error) {
	return nil, k.restore(images, true)
}

func (k simKernel) restore(images string, lazy bool) error {
	var stage *simStage
	err := k.do("take the waiting criu", func(h *simHost) error {
		if h.staged() != nil && h.s.chance(3) {
			return errors.New("the root cannot be mounted")
		}
		if stage, h.stage = h.staged(), nil; stage != nil && stage.orphaned {
			h.s.violate("the restore on %s uses staged memory that is charged to a removed cgroup", h.name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	c := k.criu("restore", images)
	c.lazy, c.stage = lazy, stage
	err = k.wait(c, func() error { return k.do("hold", func(h *simHost) error { h.frozen = true; return nil }) })
	if err != nil {
		return err
	}
	return k.do("adopt", func(h *simHost) error {
		if h.ct == nil {
			return errors.New("the copy has ended")
		}
		h.adopted = true
		return nil
	})
}

// wait answers CRIU's callback and returns its result.
func (k simKernel) wait(c *simCRIU, answer func() error) error {
	for {
		select {
		case <-c.ask:
			c.answer <- answer()
		case err := <-c.result:
			return err
		case <-k.a.ctx.Done():
			return errDead
		}
	}
}

func (k simKernel) WaitForCRIU(ctx context.Context, images string) error {
	h := k.a.h
	for {
		h.s.mu.Lock()
		works, ended := false, h.ended
		for _, c := range h.criu {
			works = works || c.images == images
		}
		h.s.mu.Unlock()
		if !works {
			return k.do("settled "+images, func(*simHost) error { return nil })
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
