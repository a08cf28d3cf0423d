package gossip

import (
	"log"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/vzcluster/vzcluster/cluster/connlimit"
)

// transport is memberlist's own transport with limits on incoming TCP streams. Memberlist buffers a whole message
// before it can check the key, so every stream counts as unauthenticated.
type transport struct {
	*memberlist.NetTransport
	streams chan net.Conn
	done    chan struct{}
	relay   sync.WaitGroup
}

// streamLimits allows the member list of about a thousand hosts in one stream.
func streamLimits() connlimit.Limits {
	cost := func(received int) int { return 24<<10 + 4*received }
	return connlimit.Limits{Memory: 3 << 20, Cost: cost, MaxBytes: 512 << 10, Lifetime: 5 * time.Second}
}

// listen opens the ports of c and sets its transport. It replaces port 0 with the port that it got.
func listen(c *memberlist.Config) error {
	conf := &memberlist.NetTransportConfig{
		BindAddrs: []string{c.BindAddr}, BindPort: c.BindPort, Logger: log.New(c.LogOutput, "", 0),
	}
	inner, err := memberlist.NewNetTransport(conf)
	// A free TCP port may be taken for UDP, and a child of the previous agent holds its ports until the child's exec.
	// Memberlist does not wrap that error.
	for try := 0; err != nil && try < 50 && strings.Contains(err.Error(), syscall.EADDRINUSE.Error()); try++ {
		time.Sleep(20 * time.Millisecond)
		inner, err = memberlist.NewNetTransport(conf)
	}
	if err != nil {
		return err
	}
	if c.BindPort == 0 {
		c.BindPort = inner.GetAutoBindPort()
		c.AdvertisePort = c.BindPort
	}
	t := &transport{NetTransport: inner, streams: make(chan net.Conn), done: make(chan struct{})}
	t.relay.Go(t.limitStreams)
	c.Transport = t
	return nil
}

func (t *transport) limitStreams() {
	pool := connlimit.New(streamLimits())
	for {
		select {
		case <-t.done:
			return
		case raw := <-t.NetTransport.StreamCh():
			conn := pool.Add(raw)
			select {
			case t.streams <- conn:
			case <-time.After(time.Second): // memberlist has failed to start
				conn.Close()
			}
		}
	}
}

// StreamCh implements memberlist.Transport.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

// Shutdown implements memberlist.Transport. It may be called again.
func (t *transport) Shutdown() error {
	err := t.NetTransport.Shutdown()
	select {
	case <-t.done:
	default:
		close(t.done)
	}
	t.relay.Wait()
	return err
}
