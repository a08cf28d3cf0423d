package compression

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/klauspost/compress/zstd"
)

// link takes the time that its rate needs, on the clock of a synctest bubble. Compression takes no time there.
type link struct {
	bytes.Buffer
	mbit int
	err  error
}

func (l *link) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * 8 * time.Microsecond / time.Duration(l.mbit))
	if l.err != nil {
		return 0, l.err
	}
	return l.Buffer.Write(p)
}

func text(size int) []byte {
	var b []byte
	for i := 0; len(b) < 1<<16; i++ {
		b = fmt.Appendf(b, "%8d %84s\n", i, "")
	}
	return bytes.Repeat(b, size/len(b)+1)[:size]
}

func noise(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}

// send writes data in pieces of many sizes, and returns the share of it that the link has carried.
func send(t *testing.T, w *Writer, l *link, data []byte) float64 {
	t.Helper()
	l.Reset()
	before := w.Sent()
	sizes := rand.New(rand.NewPCG(1, 2))
	for rest := data; len(rest) > 0; {
		n, err := w.Write(rest[:min(len(rest), 1+sizes.IntN(1<<sizes.IntN(22)))])
		if err != nil {
			t.Fatal(err)
		}
		rest = rest[n:]
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	carried := l.Len()
	if sent := w.Sent() - before; sent != int64(carried) {
		t.Errorf("the link carried %d bytes, and %d count as sent", carried, sent)
	}
	if got, err := io.ReadAll(NewReader(l)); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("%d of %d bytes arrived, or others: %v", len(got), len(data), err)
	}
	return float64(carried) / float64(len(data))
}

func TestOnlySlowLinksAreCompressed(t *testing.T) {
	const size = 32 << 20
	for _, tt := range []struct {
		name        string
		mbit        int
		data        []byte
		least, most float64
	}{
		{"slow", 200, text(size), 0, 0.4},
		{"fast", 10_000, text(3 * size), 1, 1.001},
		{"incompressible", 200, noise(size), 1, 1.001},
		{"compressible later", 200, append(noise(size/2), text(size/2)...), 0.5, 0.6},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &link{mbit: tt.mbit}
			if share := send(t, NewWriter(l), l, tt.data); share < tt.least || share > tt.most {
				t.Errorf("%s: the link carried %.3f of the data", tt.name, share)
			}
		})
	}
}

func TestHurry(t *testing.T) {
	for _, linkChanged := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := &link{mbit: 100}
			w := NewWriter(l)
			send(t, w, l, text(8<<20))
			time.Sleep(time.Hour)
			w.Hurry(linkChanged)
			if share := send(t, w, l, text(1<<20)); (share >= 1) != linkChanged {
				t.Errorf("link changed: %v; it carried %.3f of the data", linkChanged, share)
			}
		})
	}
}

func TestPolicy(t *testing.T) {
	var p policy
	now := time.Now()
	sample := func(mbit int) { p.sentPlain(mbit*1e6/8/10, sampleTime, now) }
	expect := func(want bool, when string) {
		t.Helper()
		if p.wants(now) != want {
			t.Errorf("%s: compression is not %v", when, want)
		}
	}
	sample(10_000)
	sample(100)
	expect(false, "after one stall")
	sample(1000)
	expect(true, "on a slow link")
	p.compressed(maxBlock/2, time.Millisecond)
	expect(true, "after a gain")
	p.compressed(maxBlock/2, 10*time.Millisecond)
	expect(false, "with a slow CPU")
	sample(1000)
	expect(true, "after the next sample")
	now = now.Add(firstPeriod)
	expect(false, "when the link must be measured")
	sample(1000)
	now = now.Add(firstPeriod)
	expect(true, "in the second period")
	sample(10_000)
	expect(false, "on a link that became fast")
}

func TestErrorOfTheLinkStays(t *testing.T) {
	broken := errors.New("broken")
	w := NewWriter(&link{mbit: 10_000, err: broken})
	_, writeErr := w.Write(text(2 * maxQueued * maxBlock))
	if flushErr := w.Flush(); !errors.Is(writeErr, broken) || !errors.Is(flushErr, broken) {
		t.Errorf("write: %v; flush: %v", writeErr, flushErr)
	}
}

func blockOf(size int, body []byte) []byte {
	header := binary.BigEndian.AppendUint32(nil, uint32(size))
	return append(binary.BigEndian.AppendUint32(header, uint32(len(body))), body...)
}

// frameOf returns a zstd frame that does not announce its size.
func frameOf(data []byte) []byte {
	var frame bytes.Buffer
	z, _ := zstd.NewWriter(&frame, zstd.WithWindowSize(64<<10))
	_, _ = z.Write(data)
	_ = z.Close()
	return frame.Bytes()
}

func TestHostileStreams(t *testing.T) {
	valid := blockOf(200_000, frameOf(text(200_000)))
	if _, err := io.ReadAll(NewReader(bytes.NewReader(valid))); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		stream []byte
		want   error
	}{
		"empty block":    {blockOf(0, nil), ErrInvalid},
		"large block":    {blockOf(maxBlock+1, frameOf(text(maxBlock+1))), ErrInvalid},
		"large body":     {blockOf(1, text(2)), ErrInvalid},
		"not zstd":       {blockOf(100, text(50)), ErrInvalid},
		"bomb":           {blockOf(maxBlock, frameOf(make([]byte, 64<<20))), ErrInvalid},
		"many frames":    {blockOf(maxBlock, bytes.Repeat(frameOf(make([]byte, maxBlock)), 100)), ErrInvalid},
		"too little":     {blockOf(200_001, frameOf(text(200_000))), ErrInvalid},
		"cut header":     {valid[:3], io.ErrUnexpectedEOF},
		"no body":        {valid[:headerSize], io.ErrUnexpectedEOF},
		"cut plain body": {blockOf(10, text(10))[:headerSize+5], io.ErrUnexpectedEOF},
	} {
		got, err := io.ReadAll(NewReader(bytes.NewReader(tt.stream)))
		if !errors.Is(err, tt.want) || len(got) > 5 {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
	}
}

func TestCheckPeer(t *testing.T) {
	for version, older := range map[int]string{0: "peer", Version + 1: "self"} {
		if err := CheckPeer("self", "peer", version); err == nil || !strings.HasSuffix(err.Error(), "on "+older) {
			t.Errorf("version %d: %v", version, err)
		}
	}
}
