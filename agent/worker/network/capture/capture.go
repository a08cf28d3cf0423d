// Package capture streams the frames of a container's NIC to a user. A capture lasts across stops and starts of the
// container, and ends when the container leaves this host.
//
// The one rule for callers: a capture takes no lock of its container, so it delays no operation.
package capture

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// The bounds of what a container and its users can make the agent do.
const (
	maxCaptures    = 4        // of one container at a time
	bytesPerSecond = 32 << 20 // of one capture
	minFrameCost   = 1500     // bytes that a shorter frame counts as
)

// interval is the time between two searches for a new port, and the longest delay of a frame.
const interval = 50 * time.Millisecond

// Replica is the part of the store that a Service needs.
type Replica interface {
	State() *state.State
	Owned(ctx context.Context, id int) (*cluster.Container, error)
}

// Service serves the captures of one host. All exported fields must be set.
type Service struct {
	Store Replica
	Sniff func(id, index int) (worker.Sniffer, error)

	mu   sync.Mutex
	open map[int]int // captures by CTID
}

// Handlers returns the handlers of the routes that sv serves.
func (sv *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerCapture: func(w http.ResponseWriter, r *http.Request) {
		if err := sv.serve(w, r); err != nil {
			rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		}
	}}
}

// serve returns the errors before the stream begins. The reason for its end is in a trailer.
func (sv *Service) serve(w http.ResponseWriter, r *http.Request) error {
	id, err := rpc.CTID(r)
	if err != nil {
		return err
	}
	c, err := sv.Store.Owned(r.Context(), id)
	if err != nil {
		return err
	}
	name := cmp.Or(r.URL.Query().Get("interface"), "eth0")
	index := -1
	for _, nic := range c.AllNICs() {
		if nic.Name == name {
			index = nic.Index
		}
	}
	if index < 0 {
		return rpc.NotFound("interface", name, "vzcluster show "+c.Key())
	}
	defer sv.count(id, -1)
	if sv.count(id, 1) > maxCaptures {
		return api.Errorf(api.CodeRateLimited, "end one of them", "%s already has %d captures", c.Ref(), maxCaptures)
	}
	sniffer, err := sv.Sniff(id, index)
	if err != nil {
		return err
	}
	defer sniffer.Close()
	w.Header().Set("Content-Type", string(api.MediaJSONLines))
	w.Header().Set("Trailer", api.TrailerError)
	err = stream(r.Context(), w, sniffer, func() error { return checkSame(c, sv.Store.State().Container(id)) })
	w.Header().Set(api.TrailerError, api.OneLine(rpc.FilterError(r.Context(), err).Error()))
	return nil
}

// count changes the number of a container's captures, and returns the result.
func (sv *Service) count(id, change int) int {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if sv.open == nil {
		sv.open = map[int]int{}
	}
	sv.open[id] += change
	if sv.open[id] == 0 {
		delete(sv.open, id)
	}
	return sv.open[id]
}

// checkSame returns an error unless now is the container that the caller was admitted to, on the same host. A port is
// named after the CTID, which another project's container may get.
func checkSame(admitted, now *cluster.Container) error {
	same := now != nil && now.Created.Equal(admitted.Created) && now.Project == admitted.Project
	switch {
	case !same || now.InTrash():
		return api.Errorf(api.CodeConflict, "", "%s no longer exists", admitted.Ref())
	case now.Host != admitted.Host:
		return api.Errorf(api.CodeConflict, "", "%s has moved to another host; start another capture", admitted.Ref())
	}
	return nil
}

// stream sends frames until there is an error, which may be that of check.
func stream(ctx context.Context, w http.ResponseWriter, sniffer worker.Sniffer, check func() error) error {
	out := &sender{
		sniffer: sniffer, encoder: json.NewEncoder(w), buffer: make([]byte, api.MaxFrameBytes),
		limiter: rate.NewLimiter(bytesPerSecond, bytesPerSecond/4),
	}
	for ctx.Err() == nil {
		if err := sniffer.Attach(); err != nil {
			return fmt.Errorf("failed to find the container's port: %w", err)
		}
		if err := check(); err != nil { // after Attach, so that it covers the port that was found
			return err
		}
		if err := out.sendFrames(ctx, time.Now().Add(interval)); err != nil {
			return err
		}
		if err := out.sendLosses(); err != nil {
			return err
		}
		if err := http.NewResponseController(w).Flush(); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// sender encodes what a sniffer has. While it waits for its limiter or its client, the kernel drops and counts frames.
type sender struct {
	sniffer worker.Sniffer
	encoder *json.Encoder
	buffer  []byte
	limiter *rate.Limiter
}

func (s *sender) sendFrames(ctx context.Context, deadline time.Time) error {
	for {
		length, at, err := s.sniffer.Read(s.buffer, deadline)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil
		} else if err != nil {
			return fmt.Errorf("failed to read a frame: %w", err)
		}
		data := s.buffer[:min(length, len(s.buffer))]
		if err := s.encoder.Encode(api.Frame{At: at, Length: length, Data: data}); err != nil {
			return err
		}
		if err := s.limiter.WaitN(ctx, max(len(data), minFrameCost)); err != nil {
			return err
		}
	}
}

func (s *sender) sendLosses() error {
	lost, err := s.sniffer.Lost()
	if err != nil || lost == 0 {
		return err
	}
	return s.encoder.Encode(api.Frame{At: time.Now(), Lost: lost})
}
