package storage

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestSignedTemplate(t *testing.T) {
	t.Chdir("testdata/signed")
	for args, code := range map[string]int{
		"root.tar.gz --keyring maker.gpg":                                0,
		"root.tar.gz --keyring other.gpg":                                7,
		"root.tar.gz --keyring revoked.gpg":                              7,
		"changed.tar.gz --keyring maker.gpg --signature root.tar.gz.asc": 7,
		"changed.tar.gz --keyring maker.gpg":                             2,
		"root.tar.gz --signature root.tar.gz.asc":                        2,
	} {
		var sent atomic.Bool
		f := newAgent(t,
			map[api.Route]any{api.RouteTemplatePut: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				sent.Store(true)
				_ = json.NewEncoder(w).Encode(api.Template{Name: "signed"})
			})})
		r := f.Run(strings.Fields("template import signed " + args)...)
		if r.Code != code || sent.Load() != (code == 0) ||
			sent.Load() && !regexp.MustCompile(`signed by [0-9A-F]{40}\n`).MatchString(r.Stderr) {
			t.Errorf("%s: %+v, and it was uploaded: %v", args, r, sent.Load())
		}
	}
}

func TestTemplates(t *testing.T) {
	tpl := api.Template{
		Name: "x", Digest: "sha256:ab", Size: 5 << 20, Init: []string{"/sbin/init"}, Systemd: true,
		Prepared: []string{"getty masked", "udev masked"}, Hosts: []string{"host1"}, Created: clitest.At(0),
	}
	f := newAgent(t, map[api.Route]any{
		api.RouteTemplates: []api.Template{tpl}, api.RouteTemplate: tpl, api.RouteTemplatePut: tpl,
		api.RouteTemplateDelete: struct{}{},
	})
	if r := f.Run("template",
		"list"); r.Stdout != "NAME  SIZE  SYSTEMD  HOSTS  CREATED\nx     5M    yes      host1  2026-03-01T12:00:00Z\n" {
		t.Errorf("list: %+v", r)
	}
	if r := f.Run("template", "show", "x"); !strings.HasSuffix(r.Stdout,
		"prepared    - getty masked\n            - udev masked\n") {
		t.Errorf("show: %s", r.Stdout)
	}
	file := filepath.Join(t.TempDir(), "x.tar")
	if err := os.WriteFile(file, []byte("TAR"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := f.Run("template", "import", "x", file); r.Code != 0 || !strings.HasSuffix(f.Requests[len(f.Requests)-1],
		"/x TAR") || !strings.Contains(r.Stderr, "prepared: getty masked") {
		t.Errorf("import: %+v, asked %v", r, f.Requests)
	}
	if r := f.RunWith(nil, "STDIN", "template", "import", "x", "-"); r.Code != 0 ||
		!strings.HasSuffix(f.Requests[len(f.Requests)-1], " STDIN") {
		t.Errorf("import of stdin: %+v, asked %v", r, f.Requests)
	}
	if r := f.Run("template", "rm", "x"); r.Stdout != "removed x\n" {
		t.Errorf("rm: %+v", r)
	}
	f = newAgent(t, map[api.Route]any{api.RouteTemplates: api.Errorf(api.CodeNoQuorum, "", "no leader")})
	if r := f.Run("template", "build", "busybox"); r.Code != 5 || strings.Contains(r.Stderr, "uploading") {
		t.Errorf("build without a cluster starts all the same: %+v", r)
	}
}
