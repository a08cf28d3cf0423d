package notify

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func TestAdd(t *testing.T) {
	headers := filepath.Join(t.TempDir(), "headers")
	if err := os.WriteFile(headers, []byte("Authorization: Bearer a:b\r\n\nX-Tags: c\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const mail = "--smtp m --from a@b --to c@d "
	for flags, want := range map[string]string{
		mail + "--to e@f --smtp-user u --password-file -": `"to":["c@d","e@f"],"user":"u","password":"SECRET"`,
		"--url-file - --topic host,disk --topic backup":   `["host","disk","backup"],"webhook":{"url":"SECRET"}`,
		"--url-file - --header-file " + headers:           `{"Authorization":"Bearer a:b","X-Tags":"c"}`,
		mail + "--url-file -":                             "give either",
		"--smtp m":                                        "give either",
		"--url-file https://example.com/SECRET":           "cannot read the file",
	} {
		f := clitest.NewAgent(t, map[api.Route]any{api.RouteNotificationTargetAdd: api.NotificationTarget{}}, Commands)
		r := f.RunWith(func(*command.Env) {}, "SECRET\n", strings.Fields("notify add ops "+flags)...)
		if !strings.Contains(f.LastBody()+r.Stderr, want) || strings.Contains(r.Stdout+r.Stderr, "SECRET") {
			t.Errorf("%s: sent %s, and got %+v; want %s", flags, f.LastBody(), r, want)
		}
	}
}
