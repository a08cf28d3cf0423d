package state

import (
	"errors"
	"fmt"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestLoginsExpireAndAreBounded(t *testing.T) {
	s := NewState()
	try := func(c Command) (err error) {
		s, _, err = s.Apply(c)
		return err
	}
	do := func(c Command) {
		t.Helper()
		if err := try(c); err != nil {
			t.Fatal(err)
		}
	}
	link := func(id, parent string, now int) AddLoginLink {
		return AddLoginLink{cluster.APIToken{
			ID: id, User: "ann", Hash: "h", Created: at(now), Expires: at(now + 10),
			Login: cluster.Login{Until: at(now + 100), Parent: parent},
		}}
	}
	do(AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer}})
	do(AddAPIToken{cluster.APIToken{ID: "token", User: "ann", Hash: "h", Created: at(0), Expires: at(1000)}})

	do(link("late", "token", 0))
	if err := try(OpenSession{Link: "late", ID: "s", Hash: "h", At: at(10)}); !errors.Is(err, cluster.ErrToken) {
		t.Errorf("an expired link: %v", err)
	}
	if err := try(OpenSession{Link: "token", ID: "s", Hash: "h", At: at(1)}); !errors.Is(err, cluster.ErrToken) {
		t.Errorf("an API token in place of a link: %v", err)
	}
	do(OpenSession{Link: "late", ID: "first", Hash: "h", At: at(9)})
	do(link("again", "first", 95))
	do(OpenSession{Link: "again", ID: "second", Hash: "h", At: at(96)})
	if end := s.Credential("second").Token.Expires; !end.Equal(at(100)) {
		t.Errorf("a session has extended itself until %v", end)
	}
	do(RevokeAPIToken{"first"})
	if s.Credential("second").Token.ID != "" {
		t.Error("a session has outlived the one that created it")
	}

	for i := range 2 * cluster.MaxSessions {
		do(link(fmt.Sprint("unused", i), "token", 200+i/10))
		do(link(fmt.Sprint("used", i), "token", 200+i/10))
		do(OpenSession{Link: fmt.Sprint("used", i), ID: fmt.Sprint("s", i), Hash: "h", At: at(200 + i/10)})
	}
	if n := len(s.APITokens("")); n > 1+cluster.MaxLoginLinks+cluster.MaxSessions ||
		s.Credential("s0").Token.ID != "" || s.Credential("s39").Token.ID == "" {
		t.Errorf("%d records are left, or the wrong ones", n)
	}
	do(link("last", "token", 995))
	if all := s.APITokens(""); len(all) != 2 || !all[1].Expires.Equal(at(1000)) || !all[1].Login.Until.Equal(at(1000)) {
		t.Errorf("expired logins are left, or a link outlasts its API token: %+v", all)
	}
}

func TestAnEndedSessionStaysEnded(t *testing.T) {
	admin, viewer := cluster.RoleAdmin, cluster.RoleViewer
	s := NewState()
	for _, c := range []Command{
		AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer}},
		AddUser{cluster.User{Name: "boss", Role: cluster.RoleAdmin}},
		AddAPIToken{cluster.APIToken{ID: "token", User: "boss", Hash: "h", Created: at(0), Expires: at(1000)}},
		AddLoginLink{cluster.APIToken{
			ID: "link", User: "ann", Hash: "h", Created: at(0), Expires: at(10),
			Login: cluster.Login{Until: at(100), Parent: "token"},
		}},
		OpenSession{Link: "link", ID: "session", Hash: "h", At: at(1)},
		SetUser{Name: "boss", Role: &viewer},
		SetUser{Name: "boss", Role: &admin},
	} {
		var err error
		if s, _, err = s.Apply(c); err != nil {
			t.Fatal(err)
		}
	}
	if s.Credential("session").Token.ID != "" {
		t.Error("the session is valid again, now that its creator has the role back")
	}
}
