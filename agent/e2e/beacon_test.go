package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// beaconCommand broadcasts, because two copies share a MAC and could take each other's ARP replies.
const beaconCommand = "/bin/traffic beacon 10.77.255.255:9001"

// observer listens outside the cluster to the beacon of a container. A life is the time from one boot to the next. The
// output of two copies has got out if a life is heard after its successor, or if a life sends a number twice.
type observer struct {
	mu     sync.Mutex
	heard  map[beatKey]bool
	ended  map[int64]bool // the lives that have a successor
	latest observation
}

// observation describes what an observer has heard.
type observation struct {
	beatKey               // the last one
	at      time.Time     // when it arrived
	missing int64         // datagrams, since the last reset
	gap     time.Duration // the longest gap, since the last reset
	proof   string        // the first proof of two copies
}

func newObserver() *observer { return &observer{heard: map[beatKey]bool{}, ended: map[int64]bool{}} }

// observe starts an observer. The test fails if it ever hears two copies.
func (k *kit) observe() *observer {
	o := newObserver()
	ctx, cancel := context.WithCancel(context.Background())
	r, w := io.Pipe()
	var running sync.WaitGroup
	running.Go(func() {
		// The test notices the missing datagrams.
		_, _ = k.lab.Exec(ctx, lab.Outside, []string{shared.traffic, "listen", ":9001"}, nil, w, nil)
		w.Close()
	})
	running.Go(func() { o.read(r) })
	k.t.Cleanup(func() {
		cancel()
		running.Wait()
		if proof := o.now().proof; proof != "" {
			k.t.Errorf("two copies have run: %s", proof)
		}
	})
	return o
}

func (o *observer) read(r io.Reader) {
	for lines := bufio.NewScanner(r); lines.Scan(); {
		var b beatKey
		if _, err := fmt.Sscan(lines.Text(), &b.life, &b.number); err == nil {
			o.record(b, time.Now())
		}
	}
}

func (o *observer) record(b beatKey, at time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	l := &o.latest
	switch {
	case l.proof != "":
	case o.ended[b.life]:
		l.proof = fmt.Sprintf("at %s, life %d was heard after life %d", at.Format(time.StampMilli), b.life, l.life)
	case o.heard[b]:
		l.proof = fmt.Sprintf("at %s, life %d sent number %d again", at.Format(time.StampMilli), b.life, b.number)
	}
	if b.life == l.life {
		l.missing += b.number - l.number - 1 // datagrams that overtake each other cancel out
	} else {
		o.ended[l.life] = true
	}
	if !l.at.IsZero() {
		l.gap = max(l.gap, at.Sub(l.at))
	}
	o.heard[b], l.beatKey, l.at = true, b, at
}

func (o *observer) now() observation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.latest
}

// reset starts a new measurement of the missing datagrams and the longest gap.
func (o *observer) reset() observation {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.latest.missing, o.latest.gap = 0, 0
	return o.latest
}

func TestObserver(t *testing.T) {
	for datagrams, two := range map[string]bool{
		"1 1,1 2,1 5":     false,
		"1 1,1 3,1 2":     false,
		"1 1,1 2,2 1,2 2": false,
		"1 1,2 1,1 2":     true,
		"1 1,2 1,3 1,1 9": true,
		"1 1,1 2,1 2":     true,
	} {
		o := newObserver()
		o.read(strings.NewReader(strings.ReplaceAll(datagrams, ",", "\n")))
		if proof := o.now().proof; (proof != "") != two {
			t.Errorf("%s: the proof is %q", datagrams, proof)
		}
	}
}
