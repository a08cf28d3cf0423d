package agenttest

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// fakeSleeper implements worker.Sleeper. The engine's lock guards its fields.
type fakeSleeper struct {
	engine   *Engine
	events   runtime.StandInEvents // of the latest agent
	standIns map[int][][]byte      // the held frames, by CTID
	received map[int][]string
}

// SendPacket sends a packet to a container while the agent runs. A stand-in holds it, and asks for a wake with its text
// as the cause.
func (e *Engine) SendPacket(id int, text string) {
	s := &e.sleeper
	e.mu.Lock()
	held, standIn := s.standIns[id]
	if standIn {
		s.standIns[id] = append(held, []byte(text))
	}
	events := s.events
	e.mu.Unlock()

	if standIn {
		events.Wanted(id, text)
		return
	}
	_ = s.Deliver(runtime.Spec{ID: id}, [][]byte{[]byte(text)}) // a stopped container loses it
}

// Received returns the packets that have reached a container.
func (e *Engine) Received(id int) (packets []string) {
	e.With(func(e *Engine) { packets = slices.Clone(e.sleeper.received[id]) })
	return packets
}

// recordPath is in the saved memory, so that the record is deleted with it.
func (s *fakeSleeper) recordPath(id int) string {
	return filepath.Join(s.engine.MemoryDir(id), "sleep.json")
}

func (s *fakeSleeper) Notify(events runtime.StandInEvents) {
	s.engine.With(func(*Engine) { s.events = events })
}

func (s *fakeSleeper) Activity(id int, _ *runtime.Activity) (runtime.Activity, error) {
	if !s.engine.Runs(id) {
		return runtime.Activity{}, runtime.ErrNotRunning
	}
	return runtime.Activity{Datagrams: runtime.Datagrams{Read: int64(len(s.engine.Received(id)))}}, nil
}

func (s *fakeSleeper) Sleep(
	ctx context.Context, spec runtime.Spec, epoch uint64, idle func(runtime.Activity) error,
) (err error) {
	if err := s.StandIn(spec, runtime.OpenPorts{}); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.EndStandIn(ctx, spec))
		}
	}()

	activity, err := s.Activity(spec.ID, nil)
	if err != nil {
		return err
	}
	if err := idle(activity); err != nil {
		return err
	}
	if err := s.engine.Suspend(ctx, spec); err != nil {
		return err
	}

	raw, err := json.Marshal(runtime.Sleep{Epoch: epoch})
	if err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(s.recordPath(spec.ID), raw, 0o600)
}

func (s *fakeSleeper) Sleeping(id int) (record *runtime.Sleep, standIn bool, err error) {
	s.engine.With(func(*Engine) { _, standIn = s.standIns[id] })
	if saved, err := s.engine.Suspension(id); saved == "" {
		return nil, standIn, err
	}

	raw, err := os.ReadFile(s.recordPath(id))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, standIn, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &record)
	}
	return record, standIn, err
}

func (s *fakeSleeper) StandIn(spec runtime.Spec, _ runtime.OpenPorts) error {
	s.engine.With(func(*Engine) {
		if _, exists := s.standIns[spec.ID]; !exists {
			s.standIns[spec.ID] = nil
		}
	})
	return nil
}

func (s *fakeSleeper) EndStandIn(_ context.Context, spec runtime.Spec) error {
	s.engine.mu.Lock()
	held := s.standIns[spec.ID]
	delete(s.standIns, spec.ID)
	events := s.events
	s.engine.mu.Unlock()

	if len(held) > 0 && s.Deliver(spec, held) != nil {
		events.Undelivered(spec.ID, held)
	}
	return nil
}

func (s *fakeSleeper) Deliver(spec runtime.Spec, frames [][]byte) error {
	if !s.engine.Runs(spec.ID) {
		return runtime.ErrNotRunning
	}
	s.engine.With(func(*Engine) {
		for _, frame := range frames {
			s.received[spec.ID] = append(s.received[spec.ID], string(frame))
		}
	})
	return nil
}

func (s *fakeSleeper) Release(ctx context.Context, id int) error { return s.engine.Kill(ctx, id) }

func (s *fakeSleeper) KeepSuspended(id int) error                    { return os.RemoveAll(s.recordPath(id)) }
func (s *fakeSleeper) FreeMemory() (int64, error)                    { return math.MaxInt64, nil }
func (s *fakeSleeper) WaitBooted(context.Context, runtime.Spec) bool { return true }
