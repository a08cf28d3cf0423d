package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/GehirnInc/crypt/sha512_crypt"

	"github.com/vzcluster/vzcluster/agent/api"
)

func TestSetInside(t *testing.T) {
	f := newFake(t, map[api.Route]any{api.RouteCustomize: struct{}{}, api.RouteContainer: api.Container{}, api.RouteSet: api.Container{}})
	key := filepath.Join(t.TempDir(), "key")
	write(t, key, "ssh-ed25519 AAAA me")
	if r := f.runWith(nil, "ann:two:three\n", "set", "web", "--password", "root:secret", "--password", "-", "--ssh-key", "root:"+key, "--timezone", "Europe/Berlin"); r.code != 0 {
		t.Fatal(r)
	}
	var got api.InsideRequest
	_, body, _ := strings.Cut(f.asked[0], " {")
	if err := json.Unmarshal([]byte("{"+body), &got); err != nil {
		t.Fatal(err, f.asked)
	}
	for user, password := range map[string]string{"root": "secret", "ann": "two:three"} {
		if err := sha512_crypt.New().Verify(got.Passwords[user], []byte(password)); err != nil {
			t.Errorf("%s got %q: %v", user, got.Passwords[user], err)
		}
	}
	if got.Keys["root"] != "ssh-ed25519 AAAA me\n" || got.TimeZone != "Europe/Berlin" || strings.Contains(strings.Join(f.asked, ""), "secret") {
		t.Errorf("asked %q", f.asked)
	}
	if strings.Contains(strings.Join(f.asked, ""), "PATCH") {
		t.Errorf("what is not kept was set: %q", f.asked)
	}
	if f.run("set", "web", "--ram", "1G", "--timezone", "Europe/Berlin"); !strings.Contains(strings.Join(f.asked, ""), "PATCH") {
		t.Errorf("the limit was not set: %q", f.asked)
	}
	no := newFake(t, map[api.Route]any{api.RouteCustomize: struct{}{}, api.RouteSet: api.Errorf(api.CodeNoFit, "", "there is no room")})
	if r := no.run("set", "web", "--ram", "99G", "--password", "root:secret"); r.code != 4 || len(no.asked) != 2 || !strings.Contains(no.asked[0], `"check":true`) {
		t.Errorf("what is refused changes the password: %+v after %q", r, no.asked)
	}
	n := len(f.asked)
	for _, bad := range [][]string{{"--password", "secret"}, {"--password", "root:"}, {"--ssh-key", "root"}, {"--ssh-key", "root:/no/such"}, {"--timezone", ""}} {
		r := f.run(append([]string{"set", "web"}, bad...)...)
		if r.code != 2 || strings.Contains(r.stderr, "secret") {
			t.Errorf("%v: %+v", bad, r)
		}
	}
	if len(f.asked) != n {
		t.Errorf("bad input asked for %q", f.asked[n:])
	}
}

// A new container has its files before anything runs in it, and is gone again if it cannot have them.
func TestCreateWithFilesInside(t *testing.T) {
	key := filepath.Join(t.TempDir(), "key")
	write(t, key, "ssh-ed25519 AAAA me")
	answers := map[api.Route]any{
		api.RouteCreate: db(), api.RouteCustomize: struct{}{}, api.RouteAction: web(), api.RouteContainer: web(),
		api.RouteCreateMany: []api.Created{{ID: 103, Name: "n-1", Host: "host1"}, {ID: 104, Name: "n-2", Host: "host2"}},
	}
	for args, want := range map[string]string{
		"create web":             "POST /v1/containers, POST /v1/containers/102/inside",
		"run web":                "POST /v1/containers, POST /v1/containers/102/inside, POST /v1/containers/102/start, GET /v1/containers/102",
		"create n --count 2":     "POST /v1/batch, POST /v1/containers/103/inside, POST /v1/containers/104/inside",
		"create broken":          "POST /v1/containers, POST /v1/containers/102/inside, POST /v1/containers/102/destroy",
		"create web --ssh-key x": "",
	} {
		answers[api.RouteCustomize] = struct{}{}
		if strings.Contains(args, "broken") {
			answers[api.RouteCustomize] = api.Errorf(api.CodeUsage, "", "there is no user ann")
		}
		f := newFake(t, answers)
		r := f.run(append(strings.Fields(args), "--template", "busybox", "--ssh-key", "ann:"+key, "--onboot", "yes", "--nic-add", "eth1,network=inner")...)
		var asked []string
		for _, line := range f.asked {
			words := strings.Fields(line)
			asked = append(asked, words[0]+" "+words[1])
		}
		if got := strings.Join(asked, ", "); got != want || (r.code == 0) == (strings.Contains(args, "broken") || want == "") {
			t.Errorf("%s: %+v after %s, want %s", args, r, got, want)
		}
		if want != "" && (!strings.Contains(f.asked[0], `"onboot":"yes"`) || !strings.Contains(f.asked[0], `"name":"eth1","network":"inner"`) || !strings.Contains(f.asked[0], `"start":false`)) {
			t.Errorf("%s asks for %s", args, f.asked[0])
		}
	}
}
