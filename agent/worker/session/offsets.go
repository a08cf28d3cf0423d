package session

import (
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

// offsetTTL is how long the offsets of a disconnected session are kept. The engine stops the command sooner.
const offsetTTL = 2 * time.Minute

// errDataLost fails a session that would otherwise silently lose output or repeat input.
var errDataLost = api.Errorf(api.CodeFailed, "run the command again",
	"the exec session was interrupted: data in transit was lost when an agent exited")

// offsetTable counts the input and output bytes of each session. A reconnecting client sends its own counts, and a
// difference means lost data. Terminals are exempt: the loss is visible there and does less harm than a disconnect.
type offsetTable struct {
	mu       sync.Mutex
	sessions map[string]*offsets
}

type offsets struct {
	in, out      int64
	disconnected time.Time // when the client disconnected; zero while it is connected
}

// begin records that a client connected. It returns errDataLost if the client missed data, and runtime.ErrInUse while
// its broken connection is still being served, because the counts are not final until then.
func (p *offsetTable) begin(req api.Exec) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, t := range p.sessions {
		if !t.disconnected.IsZero() && time.Since(t.disconnected) > offsetTTL {
			delete(p.sessions, name)
		}
	}
	if t := p.sessions[req.Session]; t != nil && req.Attach && !req.TTY {
		if t.disconnected.IsZero() {
			return runtime.ErrInUse
		}
		if t.in != req.Given || t.out != req.Got {
			t.disconnected = time.Now() // keep the entry: the client retries if the reply is lost too
			return errDataLost
		}
		t.disconnected = time.Time{}
		return nil
	}
	if p.sessions == nil {
		p.sessions = map[string]*offsets{}
	}
	p.sessions[req.Session] = &offsets{in: req.Given, out: req.Got}
	return nil
}

func (p *offsetTable) count(session string, in, out int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.sessions[session]; t != nil {
		t.in = t.in + int64(in)
		t.out = t.out + int64(out)
	}
}

// end records that a client disconnected. It keeps the offsets only if the client may reconnect.
func (p *offsetTable) end(session string, mayReconnect bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.sessions[session]; t != nil && mayReconnect {
		t.disconnected = time.Now()
	} else {
		delete(p.sessions, session)
	}
}
