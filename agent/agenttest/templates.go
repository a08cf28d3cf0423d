package agenttest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// Templates is a template store in memory.
type Templates struct {
	mu    sync.Mutex
	blobs map[string][]byte
	used  map[string]time.Time // when each template was last imported or touched
}

func (t *Templates) Has(digest string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.blobs[digest] != nil
}

func (t *Templates) Archive(digest string) (io.ReadCloser, int64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.blobs[digest]
	if b == nil {
		return nil, 0, runtime.ErrNoTemplate
	}
	return io.NopCloser(bytes.NewReader(b)), int64(len(b)), nil
}

func (t *Templates) Import(_ context.Context, r io.Reader, o template.ImportOptions) (template.Info, error) {
	b, err := io.ReadAll(r)
	if err != nil {
		return template.Info{}, err
	}
	if bytes.Contains(b, []byte("hostile")) {
		return template.Info{}, errors.New("the archive is hostile")
	}
	sum := sha256.Sum256(b)
	digest := "sha256:" + hex.EncodeToString(sum[:])
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blobs[digest] = b
	t.touch(digest, time.Now())
	if o.Init == nil {
		o.Init = []string{"/init"}
	}
	return template.Info{Digest: digest, Size: int64(len(b)), Init: o.Init, Systemd: true, Bundle: digest}, nil
}

func (t *Templates) Fetch(ctx context.Context, digest string, r io.Reader) (template.Info, error) {
	info, err := t.Import(ctx, r, template.ImportOptions{})
	if err == nil && info.Digest != digest {
		err = errors.New("another digest")
	}
	return info, err
}

// OpenBundle returns the archive, which stands for the bundle too.
func (t *Templates) OpenBundle(digest, _ string) (io.ReadSeekCloser, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.blobs[digest] == nil {
		return nil, runtime.ErrNoTemplate
	}
	return struct {
		io.ReadSeeker
		io.Closer
	}{bytes.NewReader(t.blobs[digest]), io.NopCloser(nil)}, nil
}

func (t *Templates) FetchBundle(ctx context.Context, digest, _ string, r io.Reader) error {
	_, err := t.Fetch(ctx, digest, r)
	return err
}

func (t *Templates) Remove(digest string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.blobs, digest)
	return nil
}

func (t *Templates) List() ([]template.Info, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []template.Info
	for d := range t.blobs {
		out = append(out, template.Info{Digest: d, Size: int64(len(t.blobs[d])), Used: t.used[d]})
	}
	return out, nil
}

func (t *Templates) Touch(digest string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.touch(digest, time.Now())
	return nil
}

func (t *Templates) touch(digest string, at time.Time) {
	if t.used == nil {
		t.used = map[string]time.Time{}
	}
	t.used[digest] = at
}

// Age backdates the last use of every template.
func (t *Templates) Age(by time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for d := range t.blobs {
		t.touch(d, time.Now().Add(-by))
	}
}

func (t *Templates) CheckArchive(string) error { return nil }
