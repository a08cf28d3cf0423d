package login

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestUIPrintsOnlyTheLink(t *testing.T) {
	link := api.LoginLink{URL: api.LoginURL("https://192.0.2.1:7443", "code")}
	f := clitest.NewAgent(t, map[api.Route]any{api.RouteLoginLinkCreate: link}, Commands)
	if r := f.Run("ui", "--user", "ann"); r.Stdout != link.URL+"\n" || !strings.Contains(f.LastBody(), `"user":"ann"`) {
		t.Errorf("got %+v for %s", r, f.LastBody())
	}
	if r := f.Run("ui", "--user", ""); r.Stdout != "" || !strings.Contains(r.Stderr, "must not be empty") {
		t.Errorf("an empty user: %+v", r)
	}
}
