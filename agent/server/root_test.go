package server_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/GehirnInc/crypt/sha512_crypt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestRootAccessAndQueries(t *testing.T) {
	t.Parallel()
	hc := newHostingCase(t)
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ2bLQYkPMSd1TnPLEfzD9TNBEH6PK2ni4t2xZq0vBPo me"
	const access = `"ssh_keys":["` + key + `\n"],"password":"open sesame"`
	stored := func(id int) *cluster.Container { return hc.leader.Node().Store.State().Container(id) }

	t.Run("a waiting container keeps only the hash", func(t *testing.T) {
		var c api.Container
		reply := hc.customer.Want(http.StatusCreated, api.RouteCreate,
			`{"template":"tiny","ram":"900T","wait_for_capacity":true,`+access+`}`)
		if err := json.Unmarshal([]byte(reply), &c); err != nil || !c.Waiting() {
			t.Fatalf("%v: %s", err, reply)
		}
		login := stored(c.ID).RootLogin
		if err := sha512_crypt.New().Verify(login.Hash, []byte("open sesame")); err != nil || login.Keys != key {
			t.Errorf("stored %+v: %v", login, err)
		}
		record, _ := json.Marshal(stored(c.ID))
		for _, route := range []api.Route{api.RouteStatus, api.RouteEvents, api.RouteSettingTexts.With(c.ID)} {
			reply += hc.admin.Want(http.StatusOK, route, "")
		}
		if strings.Contains(string(record)+reply, "sesame") || strings.Contains(reply, "$6$") {
			t.Errorf("the password or its hash is visible:\n%s\n%s", record, reply)
		}
	})

	web := createIn(hc.customer, "acme", "web", access+`,"env":{"A":"hush"},"publish":["8080:80"]`)
	t.Run("a reinstall replaces the login", func(t *testing.T) {
		first := stored(web.ID).RootLogin
		hc.customer.Want(http.StatusOK, api.RouteReinstall.With(web.ID), `{"password":"another"}`)
		if now := stored(web.ID).RootLogin; now.ID == first.ID || now.Keys != "" || now.Hash == "" {
			t.Errorf("it has %+v", now)
		}
	})

	t.Run("bad input is refused and not quoted", func(t *testing.T) {
		for _, bad := range []string{`"ssh_keys":["sesame"]`, `"password":"open\nsesame"`} {
			reply := hc.customer.Want(http.StatusBadRequest, api.RouteCreate, small("bad", bad))
			if strings.Contains(reply, "sesame") {
				t.Errorf("%s: %s", bad, reply)
			}
		}
	})

	t.Run("the text of settings is filtered", func(t *testing.T) {
		viewer := hc.leader.As(hc.leader.NewUser("vic", cluster.RoleViewer, "acme"))
		text := viewer.Want(http.StatusOK, api.RouteSettingTexts.With(web.ID), "")
		if strings.Contains(text, "hush") || !strings.Contains(text, `"unpublish"`) {
			t.Errorf("a viewer gets %s", text)
		}
	})

	t.Run("an unknown query parameter changes nothing", func(t *testing.T) {
		for _, query := range []api.Route{"?dry_run=1", "?force=1;now=1", "?stale=1"} {
			hc.customer.Want(http.StatusBadRequest, api.RouteDestroy.With(web.ID)+query, "")
		}
		hc.customer.Want(http.StatusOK, api.RouteContainer.With("web")+"?project=acme&dropped=1", "")
	})
}
