package migrate

import (
	"bytes"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// A stream changes nothing unless it belongs to a running migration from its sender to this host.
func TestForeignStreamsAreRefused(t *testing.T) {
	hello := func(m helloMsg) func(*wire.Stream) {
		m.Format = compression.Version
		return func(s *wire.Stream) { _ = s.Send(msgHello, m) }
	}
	for name, tt := range map[string]struct {
		peer, here string
		say        func(*wire.Stream)
		want       string
	}{
		"unknown operation": {"a", "b", hello(helloMsg{Level: cluster.CurrentLevel, Operation: "op9"}), "record"},
		"another source": {
			"c", "b", hello(helloMsg{Level: cluster.CurrentLevel, Operation: operation}), "not a running migration",
		},
		"another target": {
			"a", "c", hello(helloMsg{Level: cluster.CurrentLevel, Operation: operation}), "not a running migration",
		},
		"its own target": {
			"b", "b", hello(helloMsg{Level: cluster.CurrentLevel, Operation: operation}), "not a running migration",
		},
		"distant version": {"a", "b", hello(helloMsg{Level: cluster.CurrentLevel + 2}), "upgrade b"},
		"next version": { // it passes the handshake
			"a", "b", func(s *wire.Stream) {
				_ = s.Send(msgHello, map[string]any{
					"level": cluster.CurrentLevel + 1, "operation": "op9", "new": 1,
					"format": compression.Version,
				})
			}, "record",
		},
		"earlier format": {
			"a", "b", func(s *wire.Stream) {
				_ = s.Send(msgHello, helloMsg{Level: cluster.CurrentLevel, Operation: operation})
			}, "upgrade vzcluster on a",
		},
		"no hello": {"a", "b", func(s *wire.Stream) { _ = s.Send(msgAllow, struct{}{}) }, "message"},
		"allow at once": {"a", "b", func(s *wire.Stream) {
			hello(helloMsg{Level: cluster.CurrentLevel, Operation: operation})(s)
			s.Compress()
			_ = s.Send(msgAllow, struct{}{})
		}, "unexpected message"},
		"prepare twice": {"a", "b", func(s *wire.Stream) {
			hello(helloMsg{Level: cluster.CurrentLevel, Operation: operation})(s)
			s.Compress()
			_ = s.Send(msgPrepare, struct{}{})
			_ = s.Send(msgPrepare, struct{}{})
		}, "unexpected message"},
		"nothing at all": {"a", "b", func(*wire.Stream) {}, "closed the connection"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRun(t, cluster.ModeLive)
			target := r.target(r.agents["b"])
			target.Name = tt.here
			ours, theirs := connect(t)
			done := make(chan error, 1)
			go func() { done <- target.Serve(testContext(t), theirs, tt.peer, func(string) error { return nil }) }()
			tt.say(wire.New(ours))
			_ = ours.(*net.TCPConn).CloseWrite() // keep reading, so that the target can reply
			if err := <-done; err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("served: %v", err)
			}
			if c := r.container(); c.Host != "a" || r.op().Status != cluster.OpRunning {
				t.Errorf("the container is on %s, the operation %s", c.Host, r.op().Status)
			}
		})
	}
}

// FuzzImages checks that receiveImage writes only valid names and stays within its budget.
func FuzzImages(f *testing.F) {
	for _, name := range []string{
		"pages-1.img", "../evil.img", "a/b.img", "x.sh", "core-1.img\x00", strings.Repeat("n", 200) + ".img",
	} {
		var b bytes.Buffer
		w := wire.New(&b)
		sendOne(w, name, 4, "body")
		f.Add(b.Bytes())
		f.Add(b.Bytes()[:b.Len()/2])
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		dir := t.TempDir()
		s := wire.New(bytes.NewBuffer(in))
		limit := budget{files: 3, bytes: 1000}
		for {
			k, body, err := s.Receive()
			if err != nil || k != msgImage {
				break
			}
			if err := receiveImage(s, LocalDisk{}, dir, body, &limit); err != nil {
				break
			}
		}
		entries, err := os.ReadDir(dir)
		if err != nil || len(entries) > 3 {
			t.Fatalf("%d files were written: %v", len(entries), err)
		}
		for _, e := range entries {
			if st, err := e.Info(); err != nil || !isImage(e.Name()) || st.Size() > 1001 {
				t.Errorf("%q was written: %v", e.Name(), err)
			}
		}
	})
}
