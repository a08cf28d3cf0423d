package dashboard

import (
	"compress/gzip"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

func get(fsys fs.FS, path string, header ...string) *httptest.ResponseRecorder {
	var mux http.ServeMux
	for pattern, handler := range handlers(fsys) {
		mux.HandleFunc(pattern, handler)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	mux.ServeHTTP(w, r)
	return w
}

func TestFiles(t *testing.T) {
	script := strings.Repeat("console.log(1);", 100)
	built := fstest.MapFS{
		"dist/index.html": {Data: []byte("page")}, "dist/assets/app-12ab.js": {Data: []byte(script)},
	}
	page := get(built, "/", "Accept-Encoding", "gzip")
	if h := page.Header(); page.Body.String() != "page" || h.Get("Cache-Control") != "no-cache" ||
		!strings.HasPrefix(h.Get("Content-Security-Policy"), "default-src 'none';") ||
		strings.Contains(h.Get("Content-Security-Policy"), "unsafe") {
		t.Errorf("the page is %q with %v", page.Body, h)
	}
	if w := get(built, "/", "If-None-Match", page.Header().Get("ETag")); w.Code != http.StatusNotModified ||
		w.Body.Len() > 0 {
		t.Errorf("an unchanged page has status %d", w.Code)
	}
	for accept, compressed := range map[string]bool{
		"": false, "br": false, "gzip;q=0": false, "br, gzip; q=0.5": true, "gzip, br": true,
	} {
		w := get(built, "/assets/app-12ab.js", "Accept-Encoding", accept, "If-None-Match", page.Header().Get("ETag"),
			"Range", "bytes=0-1")
		body, h := io.Reader(w.Body), w.Header()
		if compressed {
			var err error
			if body, err = gzip.NewReader(body); err != nil {
				t.Fatalf("%q: %v", accept, err)
			}
		}
		if text, _ := io.ReadAll(body); string(text) != script || (h.Get("Content-Encoding") == "gzip") != compressed ||
			!strings.HasPrefix(h.Get("Content-Type"), "text/javascript") ||
			!strings.Contains(h.Get("Cache-Control"), "immutable") {
			t.Errorf("%q: got %d bytes with %v", accept, len(text), h)
		}
	}
	for _, path := range []string{"/assets/", "/assets/gone.js", "/dist/index.html"} {
		if w := get(built, path); w.Code != http.StatusNotFound {
			t.Errorf("%s has status %d", path, w.Code)
		}
	}
}

func TestBundleIsEmbedded(t *testing.T) {
	paths := regexp.MustCompile(`/assets/[\w.-]+`).FindAllString(get(embedded, "/").Body.String(), -1)
	if len(paths) < 3 {
		t.Errorf("the page refers to %q, want a script, a style sheet and an icon", paths)
	}
	for _, path := range append(paths, "/licenses.txt") {
		if w := get(embedded, path); w.Code != http.StatusOK || w.Body.Len() == 0 {
			t.Errorf("%s has status %d and %d bytes", path, w.Code, w.Body.Len())
		}
	}
}
