package nameserver

import (
	"context"
	"maps"
	"net/netip"
	"sync"
	"time"
)

// The host's resolver waits 5 s for each server, but a client waits only that long for all of them. The forwarder
// therefore asks the next server earlier, and keeps listening to the previous ones.
const (
	firstDelay    = 2 * time.Second        // until a second server is asked
	furtherDelay  = 500 * time.Millisecond // until each further one is asked
	silentDelay   = 200 * time.Millisecond // replaces both after a server that was silent recently
	silentPeriod  = 30 * time.Second
	timeoutMargin = 200 * time.Millisecond // lets SERVFAIL arrive before the client's timeout
)

// forwarder chooses the name servers for a query.
type forwarder struct {
	configured []string // replaces the file
	file       string
	port       uint16
	own        sync.Map // has the netip.AddrPort of each listener; forwarding to one would be a loop

	mu          sync.Mutex
	silentUntil map[endpoint]time.Time
}

// endpoints returns the servers in order, and the host's timeout. Reading the file for each query costs less than the
// query's socket, and notices every kind of change at once.
func (f *forwarder) endpoints(stream bool) ([]endpoint, time.Duration) {
	s := settings{timeout: defaultTimeout}
	for _, text := range f.configured {
		s.addServer(text)
	}
	if len(s.servers) == 0 {
		s = readSettings(f.file)
	}

	var all []endpoint
	for _, a := range s.servers {
		address := netip.AddrPortFrom(a, f.port)
		if _, own := f.own.Load(address); !own {
			all = append(all, endpoint{address, stream || s.onlyTCP})
		}
	}
	return all, s.timeout
}

// forward returns the first answer that is no failure, or else the first failure, or else a response without an answer.
// The caller closes it.
func (f *forwarder) forward(ctx context.Context, query message, stream bool) (best response) {
	servers, timeout := f.endpoints(stream)
	ctx, cancel := context.WithTimeout(ctx, max(timeout, defaultTimeout)-timeoutMargin)
	responses := make(chan response)
	asked := 0
	pending := 0
	defer func() {
		cancel()
		for range pending {
			(<-responses).close()
		}
	}()

	secondDue := time.Now().Add(min(timeout, firstDelay))
	var overdue []endpoint
	for asked < len(servers) || pending > 0 {
		var nextDue <-chan time.Time
		if asked < len(servers) {
			server := servers[asked]
			asked++
			pending++
			go func() { responses <- server.exchange(ctx, query) }()
			nextDue = time.After(f.delayAfter(server, secondDue))
		}

		select {
		case <-nextDue:
			overdue = append(overdue, servers[asked-1])
		case got := <-responses:
			pending--
			if got.answer == nil {
				continue
			}
			if !got.answer.isFailure() {
				f.record(got.endpoint, overdue)
				return got
			}
			got.close()
			if best.answer == nil {
				best = got
			}
		}
	}
	return best
}

func (f *forwarder) delayAfter(server endpoint, secondDue time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()

	if time.Now().Before(f.silentUntil[server]) {
		return silentDelay
	}
	return max(time.Until(secondDue), furtherDelay)
}

// record notes which server has answered a query, and which ones have not done so in time. It never extends a
// silentPeriod, so that a server that needs more than silentDelay gets its place back.
func (f *forwarder) record(answered endpoint, overdue []endpoint) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.silentUntil == nil {
		f.silentUntil = map[endpoint]time.Time{}
	}
	now := time.Now()
	maps.DeleteFunc(f.silentUntil, func(_ endpoint, until time.Time) bool { return now.After(until) })
	for _, server := range overdue {
		if _, known := f.silentUntil[server]; !known {
			f.silentUntil[server] = now.Add(silentPeriod)
		}
	}
	delete(f.silentUntil, answered)
}
