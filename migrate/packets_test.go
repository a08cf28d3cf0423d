package migrate

import (
	"bytes"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// packets is a fake packet buffer.
type packets [][]byte

func (f packets) Take() [][]byte { return f }
func (f packets) Close()         {}
func (f packets) HoldAll() error { return nil }

func (a *agent) Hold(runtime.Spec) (runtime.BufferedPackets, error) {
	defer a.enter()()
	if a.here().frozen {
		a.w.t.Error("the SYNs that arrive as the ports are closed are not buffered")
	}
	return a.w.packets, nil
}

func (a *agent) Replay(_ runtime.Spec, held [][]byte) error {
	defer a.enter()()
	if !a.here().open {
		a.w.t.Error("packets are replayed to a disconnected container")
	}
	for _, f := range held {
		a.w.replayed = append(a.w.replayed, bytes.Clone(f))
	}
	return nil
}

// All packets that arrive during the downtime reach the container in order.
func TestBufferedPacketsAreReplayed(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	for i := range 40 {
		r.packets = append(r.packets, bytes.Repeat([]byte{byte(i)}, 60<<10))
	}
	r.complete("")
	if r.container().Host != "b" {
		t.Fatal("the container was not migrated")
	}
	if !slices.EqualFunc(r.replayed, r.packets, bytes.Equal) {
		t.Errorf("%d packets were buffered, %d replayed", len(r.packets), len(r.replayed))
	}
}

func TestSplitPackets(t *testing.T) {
	for _, body := range []string{"\x00", "\x00\x00\x00\x05abcd", "\xff\xff\xff\xffa", "\x00\x00\x00\x01a\x00"} {
		if _, err := splitPackets([]byte(body)); err == nil {
			t.Errorf("%q was accepted", body)
		}
	}
}
