// Package dashboard serves the files of the web dashboard, which `make dashboard` builds from web/ into dist/. The page
// is an ordinary client of the public API.
//
// The agent's port speaks only HTTP/1.1, because the limits on unauthenticated connections count one request per
// connection. A browser opens at most six such connections to an origin, for all of its tabs together. The page must
// therefore hold only one event stream, and close it while its tab is hidden. WebSockets do not count.
//
// The one rule for callers: anybody may read these files, so they must hold nothing about a cluster.
package dashboard

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"strconv"
	"strings"
	"sync"
)

//go:embed dist
var embedded embed.FS

// contentSecurityPolicy admits only the dashboard's own files, and no inline scripts or styles.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; " +
	"connect-src 'self'; font-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// Handlers returns the handlers of the dashboard's files, by their patterns for http.ServeMux.
func Handlers() map[string]http.HandlerFunc { return handlers(embedded) }

func handlers(fsys fs.FS) map[string]http.HandlerFunc {
	all := map[string]http.HandlerFunc{
		// Without these, the API would record a browser's requests as refused. A tab that was opened before an upgrade
		// asks for assets that are gone.
		"GET /assets/":     http.NotFound,
		"GET /favicon.ico": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) },
	}
	_ = fs.WalkDir(fsys, "dist", func(name string, d fs.DirEntry, err error) error { // embedded files cannot fail
		switch {
		case err != nil, d.IsDir():
		case name == "dist/index.html":
			all["GET /{$}"] = newFile(fsys, name).serve
		default:
			all["GET "+strings.TrimPrefix(name, "dist")] = newFile(fsys, name).serve
		}
		return nil
	})
	return all
}

// file is one file of the dashboard.
type file struct {
	fsys fs.FS
	name string
	// pack compresses the file at its first request. An agent whose dashboard nobody opens spends no memory on it.
	pack func() packed
}

type packed struct {
	gzip []byte
	size int // before the compression
	etag string
}

func newFile(fsys fs.FS, name string) *file {
	return &file{fsys, name, sync.OnceValue(func() packed {
		content, _ := fs.ReadFile(fsys, name)
		var out bytes.Buffer
		zip, _ := gzip.NewWriterLevel(&out, gzip.BestCompression)
		_, _ = zip.Write(content) // a buffer cannot fail
		_ = zip.Close()
		sum := sha256.Sum256(content)
		// weak, because both encodings share it
		return packed{out.Bytes(), len(content), fmt.Sprintf(`W/"%x"`, sum[:12])}
	})}
}

// serve ignores Range headers, so that a request costs no more than one copy of the file.
func (f *file) serve(w http.ResponseWriter, r *http.Request) {
	p := f.pack()
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Type", contentType(f.name))
	h.Set("Vary", "Accept-Encoding")
	h.Set("ETag", p.etag)
	h.Set("Cache-Control", "no-cache")
	if strings.HasPrefix(f.name, "dist/assets/") { // their names contain a hash of their content
		h.Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	switch {
	case strings.Contains(r.Header.Get("If-None-Match"), p.etag):
		w.WriteHeader(http.StatusNotModified)
	case acceptsGzip(r) && len(p.gzip) < p.size:
		h.Set("Content-Encoding", "gzip")
		h.Set("Content-Length", strconv.Itoa(len(p.gzip)))
		_, _ = w.Write(p.gzip) // fails only if the client has disconnected
	default:
		h.Set("Content-Length", strconv.Itoa(p.size))
		if content, err := f.fsys.Open(f.name); err == nil {
			defer content.Close()
			_, _ = io.Copy(w, content)
		}
	}
}

// contentType does not use package mime, whose answers depend on the files of the host.
func contentType(name string) string {
	return cmp.Or(map[string]string{
		".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
		".txt": "text/plain; charset=utf-8", ".svg": "image/svg+xml", ".png": "image/png", ".woff2": "font/woff2",
	}[path.Ext(name)], "application/octet-stream")
}

func acceptsGzip(r *http.Request) bool {
	for coding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		if name, weight, _ := strings.Cut(strings.ReplaceAll(coding, " ", ""), ";q="); name == "gzip" {
			q, err := strconv.ParseFloat(weight, 64)
			return err != nil || q > 0
		}
	}
	return false
}
