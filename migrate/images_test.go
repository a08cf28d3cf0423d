package migrate

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/migrate/wire"
)

// pair returns a stream that reads what the other one writes.
func pair() (w, r *wire.Stream) {
	var b bytes.Buffer
	return wire.New(&b), wire.New(&b)
}

// sendOne sends one image under a name and with an announced size of the sender's choice.
func sendOne(w *wire.Stream, name string, size int64, body string) {
	head, _ := json.Marshal(checkpointFileMsg{Name: name, Size: size})
	_ = w.WriteFrame(msgImage, head)
	_, _ = w.BulkWriter().Write([]byte(body))
	_ = w.BulkWriter().Close()
}

func TestInvalidImagesAreRejected(t *testing.T) {
	for _, tt := range []struct {
		name string
		size int64
		ok   bool
	}{
		{"pages-1.img", 4, true},
		{"tmpfs-dev-85.tar.gz.img", 4, true},
		{"../pages-1.img", 4, false},
		{"/etc/passwd.img", 4, false},
		{"a/b.img", 4, false},
		{".img", 4, false},
		{"dump.log", 4, false},
		{"pages-2.img", 3, false}, // more than announced
		{"pages-3.img", 9, false}, // less
		{"there.img", 4, false},   // a second time
		{"huge.img", 1 << 40, false},
		{"minus.img", -1, false},
		{"link.img", 4, false}, // a link that leads out
	} {
		t.Run(tt.name, func(t *testing.T) {
			outside := t.TempDir()
			dir := t.TempDir()
			_ = os.WriteFile(filepath.Join(dir, "there.img"), nil, 0o600)
			_ = os.Symlink(filepath.Join(outside, "x"), filepath.Join(dir, "link.img"))
			w, r := pair()
			sendOne(w, tt.name, tt.size, "data")
			k, body, err := r.Receive()
			if err != nil || k != msgImage {
				t.Fatal(k, err)
			}
			if err := receiveImage(r, LocalDisk{}, dir, body,
				&budget{files: 10, bytes: 1 << 20}); (err == nil) != tt.ok {
				t.Fatalf("got %v", err)
			}
			if left, _ := os.ReadDir(outside); len(left) > 0 {
				t.Error("something was written outside")
			}
		})
	}
}

func TestSendImages(t *testing.T) {
	from, to := t.TempDir(), t.TempDir()
	files := map[string]string{
		"inventory.img": "a", "pages-1.img": strings.Repeat("x", 700_000), "dump.log": "no", "stats-dump": "no",
		"criu.pid": "no",
	}
	for name, body := range files {
		if err := os.WriteFile(filepath.Join(from, name), []byte(body), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	w, r := pair()
	if err := sendImages(w, LocalDisk{}, from); err != nil {
		t.Fatal(err)
	}
	_ = w.Send(msgRestore, struct{}{})
	for {
		k, body, err := r.Receive()
		if err != nil {
			t.Fatal(err)
		}
		if k == msgRestore {
			break
		}
		if err := receiveImage(r, LocalDisk{}, to, body, &budget{files: 10, bytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
	}
	for name, body := range files {
		got, err := os.ReadFile(filepath.Join(to, name))
		if strings.HasSuffix(name, ".img") != (err == nil) || err == nil && string(got) != body {
			t.Errorf("%s: %d bytes, %v", name, len(got), err)
		}
	}
}
