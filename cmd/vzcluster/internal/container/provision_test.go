package container

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/GehirnInc/crypt/sha512_crypt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
)

func TestSetProvisions(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteCustomize: struct{}{}, api.RouteContainer: api.Container{}, api.RouteSet: api.Container{},
	})
	key := filepath.Join(t.TempDir(), "key")
	clitest.WriteFile(t, key, "ssh-ed25519 AAAA me")
	if r := f.RunWith(nil, "ann:two:three\n", "set", "web", "--password", "root:secret", "--password", "-", "--ssh-key",
		"root:"+key, "--timezone", "Europe/Berlin"); r.Code != 0 {
		t.Fatal(r)
	}
	var got api.CustomizeRequest
	_, body, _ := strings.Cut(f.Requests[1], " {")
	if err := json.Unmarshal([]byte("{"+body), &got); err != nil {
		t.Fatal(err, f.Requests)
	}
	for user, password := range map[string]string{"root": "secret", "ann": "two:three"} {
		if err := sha512_crypt.New().Verify(got.Passwords[user], []byte(password)); err != nil {
			t.Errorf("%s got %q: %v", user, got.Passwords[user], err)
		}
	}
	if got.Keys["root"] != "ssh-ed25519 AAAA me\n" || got.TimeZone != "Europe/Berlin" ||
		strings.Contains(strings.Join(f.Requests, ""), "secret") {
		t.Errorf("asked %q", f.Requests)
	}
	if strings.Contains(strings.Join(f.Requests, ""), "PATCH") {
		t.Errorf("what is not kept was set: %q", f.Requests)
	}
	if f.Run("set", "web", "--ram", "1G", "--timezone",
		"Europe/Berlin"); !strings.Contains(strings.Join(f.Requests, ""), "PATCH") {
		t.Errorf("the limit was not set: %q", f.Requests)
	}
	no := newAgent(t, map[api.Route]any{
		api.RouteCustomize: struct{}{}, api.RouteContainer: api.Container{},
		api.RouteSet: api.Errorf(api.CodeNoFit, "", "there is no room"),
	})
	if r := no.Run("set", "web", "--ram", "99G", "--password", "root:secret"); r.Code != 4 || len(no.Requests) != 3 ||
		!strings.Contains(no.Requests[1], `"check":true`) {
		t.Errorf("what is refused changes the password: %+v after %q", r, no.Requests)
	}
	n := len(f.Requests)
	for _, bad := range [][]string{
		{"--password", "secret"},
		{"--password", "root:"},
		{"--ssh-key", "root"},
		{"--ssh-key", "root:/no/such"},
		{"--timezone", ""},
	} {
		r := f.Run(append([]string{"set", "web"}, bad...)...)
		if r.Code != 2 || strings.Contains(r.Stderr, "secret") {
			t.Errorf("%v: %+v", bad, r)
		}
	}
	if len(f.Requests) != n {
		t.Errorf("bad input asked for %q", f.Requests[n:])
	}
}

// A new container is provisioned before it starts, and is destroyed if provisioning fails.
func TestCreateProvisions(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	clitest.WriteFile(t, key, "ssh-ed25519 AAAA me")
	answers := map[api.Route]any{
		api.RouteCreate: clitest.DB(), api.RouteCustomize: struct{}{}, api.RouteAction: clitest.Web(),
		api.RouteContainer: clitest.Web(),
		api.RouteCreateMany: []api.Created{
			{ID: 103, Name: "n-1", Host: "host1"}, {ID: 104, Name: "n-2", Host: "host2"},
		},
	}
	for args, want := range map[string]string{
		"create web": "POST /v1/containers, POST /v1/containers/102/inside",
		"run web": "POST /v1/containers, POST /v1/containers/102/inside, POST " +
			"/v1/containers/102/start, GET /v1/containers/102",
		"create n --count 2": "POST /v1/batch, POST /v1/containers/103/inside, POST /v1/containers/104/inside",
		"create broken": "POST /v1/containers, POST /v1/containers/102/inside, POST " +
			"/v1/containers/102/destroy",
		"create web --ssh-key x": "",
	} {
		answers[api.RouteCustomize] = struct{}{}
		if strings.Contains(args, "broken") {
			answers[api.RouteCustomize] = api.Errorf(api.CodeUsage, "", "there is no user ann")
		}
		f := newAgent(t, answers)
		r := f.Run(append(strings.Fields(args), "--template", "busybox", "--ssh-key", "ann:"+key, "--onboot", "yes",
			"--nic-add", "eth1,network=inner")...)
		var asked []string
		for _, line := range f.Requests {
			words := strings.Fields(line)
			asked = append(asked, words[0]+" "+words[1])
		}
		if got := strings.Join(asked, ", "); got != want ||
			(r.Code == 0) == (strings.Contains(args, "broken") || want == "") {
			t.Errorf("%s: %+v after %s, want %s", args, r, got, want)
		}
		if want != "" && (!strings.Contains(f.Requests[0], `"onboot":"yes"`) || !strings.Contains(f.Requests[0],
			`"name":"eth1","network":"inner"`) || strings.Contains(f.Requests[0], `"state"`)) {
			t.Errorf("%s asks for %s", args, f.Requests[0])
		}
	}
}
