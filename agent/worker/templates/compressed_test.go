package templates

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// openCompressed starts a download from a server that answers with serveCompressed.
func openCompressed(t *testing.T, server *httptest.Server) *blob {
	t.Helper()
	b, err := openBlob(t.Context(), time.Millisecond, func(ctx context.Context, h http.Header) (*http.Response, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, server.URL, nil)
		if err != nil {
			return nil, err
		}
		maps.Copy(req.Header, h)
		res, err := http.DefaultTransport.RoundTrip(req)
		if err != nil {
			return nil, err
		}
		return res, decompressBody("here", "there", res)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { b.Close() })
	return b
}

// The connection breaks within a block. The download continues with the first byte of the content that is missing.
func TestCompressedBlobResumes(t *testing.T) {
	content := bytes.Repeat([]byte("0123456"), 100_000)
	sent := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("ETag", `"a"`)
		whole := httptest.NewRecorder()
		maps.Copy(whole.Header(), w.Header())
		serveCompressed(whole, r, bytes.NewReader(content))
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		_, _ = (&breakingWriter{w, 250_000, &sent}).Write(whole.Body.Bytes())
	}))
	defer server.Close()
	b := openCompressed(t, server)
	if got, err := io.ReadAll(b); err != nil || !bytes.Equal(got, content) || b.tries == 0 {
		t.Errorf("%d bytes came after %d resumes: %v", len(got), b.tries, err)
	}
}

// The HTTP server states the length of a short response by itself. That is not the length of the content.
func TestShortCompressedBlobIsComplete(t *testing.T) {
	const content = "shorter than its stream"
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		serveCompressed(w, r, strings.NewReader(content))
	}))
	defer server.Close()
	if got, err := io.ReadAll(openCompressed(t, server)); err != nil || string(got) != content {
		t.Errorf("the download returned %q: %v", got, err)
	}
}

func TestResponseOfAnOlderHostIsRefused(t *testing.T) {
	err := decompressBody("here", "there", &http.Response{Body: http.NoBody})
	if err == nil || !strings.Contains(err.Error(), "upgrade vzcluster on there") {
		t.Errorf("a response without a format: %v", err)
	}
}
