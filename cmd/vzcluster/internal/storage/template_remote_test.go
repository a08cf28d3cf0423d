package storage

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func TestRemoteImages(t *testing.T) {
	unified, err := os.ReadFile("../../../../runtime/template/testdata/foreign/unified.tar.xz")
	if err != nil {
		t.Fatal(err)
	}
	item := func(kind, path string) string {
		return fmt.Sprintf(`{"items": {"x": {"ftype": %q, "path": %q, "size": %d, "sha256": "%x"}}}`, kind, path,
			len(unified), sha256.Sum256(unified))
	}
	product := func(aliases, arch, versions string) string {
		return fmt.Sprintf(`%q: {"aliases": %q, "arch": %q, "os": "Tiny", "release": "one", "versions": {%s}}`,
			aliases+arch, aliases, arch, versions)
	}
	const combined = "incus_combined.tar.gz"
	server := httptest.NewServer(http.FileServerFS(fstest.MapFS{
		"streams/v1/index.json": {
			Data: []byte(`{"index": {"images": {"datatype": "image-downloads", "path": "streams/v1/images.json"}}}`),
		},
		"streams/v1/images.json": {Data: []byte(`{"products": {` + strings.Join([]string{
			product("tiny/one/default,tiny/1", runtime.GOARCH,
				`"20250101": `+item(combined, "gone")+`, "20250102": `+item(combined, "good")+`, "20250103": `+
					item("disk-kvm.img", "gone")),
			product("tiny/1", "s390x", `"20250101": `+item(combined, "good")),
			product("tiny/changed", runtime.GOARCH, `"20250101": `+item(combined, "changed")),
			product("tiny/gone", runtime.GOARCH, `"20250101": `+item(combined, "gone")),
			product("tiny/vm", runtime.GOARCH, `"20250101": `+item("disk-kvm.img", "good")),
		}, ",") + `}}`)},
		"good": {Data: unified}, "changed": {Data: append([]byte("x"), unified[1:]...)},
	}))
	defer server.Close()
	withServer := func(e *command.Env) {
		e.Getenv = func(name string) string { return map[string]string{serverVariable: server.URL}[name] }
	}
	temp := t.TempDir() // the later ones are next to it
	for args, want := range map[string]string{
		"ls --remote -o name":          "images:tiny/1\nimages:tiny/changed\nimages:tiny/gone\n",
		"ls --remote one":              "20250102",
		"ls --remote s390x":            "images:tiny/1/s390x",
		"import t images:tiny/1":       "uploading t",
		"import t images:tiny/one":     "uploading t",
		"import t images:tiny/1/s390x": "uploading t",
		"import t images:tiny/changed": "checksum differs",
		"import t images:tiny/gone":    "404",
		"import t images:tiny/vm":      "no container image",
	} {
		f := newAgent(t, map[api.Route]any{api.RouteTemplatePut: api.Template{Name: "t"}})
		t.Setenv("TMPDIR", temp)
		r := f.RunWith(withServer, "", strings.Fields("template "+args)...)
		uploaded := len(f.Requests) == 1 && strings.Contains(f.Requests[0], "usr/sbin/init")
		if !strings.Contains(r.Stdout+r.Stderr, want) || uploaded != (want == "uploading t") ||
			(r.Code == 0) != (uploaded || args[0] == 'l') {
			t.Errorf("%s: %+v", args, r)
		}
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("%s was left behind", left[0].Name())
	}
}
