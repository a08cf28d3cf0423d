package storage

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestTemplateGC(t *testing.T) {
	res := api.CollectResult{Copies: []api.TemplateCopy{
		{
			Host: "host1", Name: "debian-12", Digest: "sha256:aa", Bytes: 1 << 30, Used: clitest.At(0),
			Kept: "used by web (101)",
		},
		{Host: "host2", Name: "debian-12", Digest: "sha256:aa", Bytes: 1 << 30, Used: clitest.At(0)},
		{Host: "host2", Digest: "sha256:bb", Bytes: 512 << 20, Used: clitest.At(1)},
	}}
	f := newAgent(t, map[api.Route]any{api.RouteTemplateGC: res})
	want := `HOST   TEMPLATE   SIZE  LAST USED             RESULT
host2  debian-12  1G    2026-03-01T12:00:00Z  would be deleted
host2  sha256:bb  512M  2026-03-01T12:00:01Z  would be deleted

2 of 3 copies would be deleted, about 1.5G
`
	if r := f.Run("template", "gc", "--dry-run", "--older", "1h"); r.Code != 0 || r.Stdout != want ||
		f.LastBody() != `{"older_ms":3600000,"dry_run":true}` {
		t.Errorf("%+v\nwant\n%s\nasked %s", r, want, f.LastBody())
	}
	if r := f.Run("template", "gc", "-o", "wide"); r.Code != 0 ||
		!strings.Contains(r.Stdout, "kept: used by web (101)") || f.LastBody() != `{"older_ms":2592000000}` {
		t.Errorf("wide: %+v, asked %s", r, f.LastBody())
	}
	if r := f.Run("template", "gc", "-o", "name"); r.Stdout != "host2/debian-12\nhost2/sha256:bb\n" {
		t.Errorf("names: %+v", r)
	}
	if r := f.Run("template", "gc", "--older", "soon"); r.Code != 2 || !strings.Contains(r.Stderr, "invalid duration") {
		t.Errorf("no time: %+v", r)
	}
	if r := f.Run("template", "gc", "all"); r.Code != 2 {
		t.Errorf("an argument: %+v", r)
	}
	f = newAgent(t, map[api.Route]any{
		api.RouteTemplateGC: api.CollectResult{Failed: []api.HostFailure{{Host: "host3", Error: "it is down"}}},
	})
	if r := f.Run("template", "gc"); r.Code != 1 || !strings.Contains(r.Stdout, "0 of 0") ||
		!strings.Contains(r.Stderr, "host3: it is down") {
		t.Errorf("a host is down: %+v", r)
	}
}
