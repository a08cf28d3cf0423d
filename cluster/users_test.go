package cluster

import (
	"errors"
	"strconv"
	"strings"
	"testing"
)

func TestUsersAndAPITokens(t *testing.T) {
	add := func(id string, created, expires int) AddAPIToken {
		return AddAPIToken{APIToken{ID: id, User: "ann", Hash: "h", Created: at(created), Expires: at(expires)}}
	}
	ann := AddUser{User{Name: "ann", Role: RoleViewer}}
	s := must(t, NewState(), ann)
	for i := range MaxAPITokens {
		s = must(t, s, add(strconv.Itoa(i), 1, 5))
	}
	for c, want := range map[Command]error{
		ann:                        ErrConflict,
		AddUser{User{Name: "bob"}}: ErrInvalid,
		AddUser{User{Name: "host:h1", Role: RoleAdmin}}: ErrInvalid,
		SetUser{Name: "ann", Role: new(Role("root"))}:   ErrInvalid,
		SetUser{Name: "ann", Project: new("none")}:      ErrNotFound,
		add("more", 2, 9):      ErrConflict,
		add("past", 9, 2):      ErrInvalid,
		RevokeAPIToken{"none"}: ErrNotFound,
	} {
		if _, _, err := s.Apply(c); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", c, err, want)
		}
	}
	s = must(t, s, add("new", 5, 9), AddProject{Project{Name: "acme"}}, SetUser{Name: "ann", Project: new("acme")})
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if n, c := len(s.APITokens("ann")), s.Credential("new"); n != 1 || c.User.Project != "acme" || c.User.Role != RoleViewer {
		t.Errorf("after the others expired, there are %d tokens, and the new one is %+v", n, c)
	}
	if _, _, err := s.Apply(DropProject{"acme"}); !errors.Is(err, ErrConflict) {
		t.Errorf("removing a project with a user: %v", err)
	}
	if c := must(t, s, DropUser{"ann"}, ann).Credential("new"); c != (Credential{}) {
		t.Errorf("a new user with the same name inherited %+v", c)
	}
}
