package wire

import (
	"bytes"
	"io"
	"strings"
	"testing"
)

// pair returns two streams; r reads what w writes.
func pair() (w, r *Stream) {
	var b bytes.Buffer
	return New(&b), New(&b)
}

func TestBulk(t *testing.T) {
	w, r := pair()
	data := bytes.Repeat([]byte("0123456789abcdef"), 200_000) // 3.2 MB: several frames
	if _, err := w.BulkWriter().Write(data); err != nil {
		t.Fatal(err)
	}
	if err := w.BulkWriter().Close(); err != nil {
		t.Fatal(err)
	}
	if err := w.Send(FirstKind, struct{}{}); err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(r.BulkReader())
	if err != nil || !bytes.Equal(got, data) {
		t.Fatalf("%d bytes arrived of %d, %v", len(got), len(data), err)
	}
	if err := r.Expect(FirstKind, nil, "b"); err != nil {
		t.Fatalf("what follows the transfer: %v", err)
	}
}

func TestBrokenStreams(t *testing.T) {
	w, r := pair()
	_, _ = w.BulkWriter().Write([]byte("half"))
	_ = w.w.Flush()
	if _, err := io.ReadAll(r.BulkReader()); err == nil {
		t.Error("a truncated transfer was accepted")
	}
	w, r = pair()
	_ = w.Send(FirstKind, struct{}{})
	if _, err := io.ReadAll(r.BulkReader()); err == nil {
		t.Error("a message inside a transfer was accepted as data")
	}
	huge := New(bytes.NewBuffer([]byte{byte(FirstKind), 0xff, 0xff, 0xff, 0xff}))
	if _, _, err := huge.Receive(); err == nil || !strings.Contains(err.Error(), "the limit is") {
		t.Errorf("a frame of 4 GiB: %v", err)
	}
	w, r = pair()
	_ = w.Send(kindError, errorMsg{"disk full"})
	if err := r.Expect(FirstKind, nil, "host2"); err == nil || err.Error() != "host2: disk full" {
		t.Errorf("the other host's reason came out as %v", err)
	}
}

// FuzzMessages decodes arbitrary frames.
func FuzzMessages(f *testing.F) {
	f.Add(byte(FirstKind), []byte(`{"keeps_identity":true}`))
	f.Add(byte(kindError), []byte(`{"text":"no"}`))
	f.Add(byte(0), []byte{})
	f.Fuzz(func(t *testing.T, k byte, body []byte) {
		var b bytes.Buffer
		w := New(&b)
		_ = w.WriteFrame(Kind(k), body)
		_ = w.w.Flush()
		var ready map[string]any
		_ = New(&b).Expect(FirstKind, &ready, "host2")
	})
}
