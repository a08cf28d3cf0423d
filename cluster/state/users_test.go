package state

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestUsersAndAPITokens(t *testing.T) {
	add := func(id string, created, expires int) AddAPIToken {
		return AddAPIToken{cluster.APIToken{ID: id, User: "ann", Hash: "h", Created: at(created), Expires: at(expires)}}
	}
	ann := AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer}}
	s := must(t, NewState(), ann)
	for i := range cluster.MaxAPITokens {
		s = must(t, s, add(strconv.Itoa(i), 1, 5))
	}
	for c, want := range map[Command]error{
		ann:                                cluster.ErrConflict,
		AddUser{cluster.User{Name: "bob"}}: cluster.ErrInvalid,
		AddUser{cluster.User{Name: "host:h1", Role: cluster.RoleAdmin}}: cluster.ErrInvalid,
		SetUser{Name: "ann", Role: new(cluster.Role("root"))}:           cluster.ErrInvalid,
		SetUser{Name: "ann", Project: new("none")}:                      cluster.ErrNotFound,
		add("more", 2, 9):      cluster.ErrConflict,
		add("past", 9, 2):      cluster.ErrInvalid,
		RevokeAPIToken{"none"}: cluster.ErrNotFound,
	} {
		if _, _, err := s.Apply(c); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", c, err, want)
		}
	}
	s = must(t, s, add("new", 5, 9), AddProject{cluster.Project{Name: "acme"}},
		SetUser{Name: "ann", Project: new("acme")})
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	if n, c := len(s.APITokens("ann")), s.Credential("new"); n != 1 || c.User.Project != "acme" ||
		c.User.Role != cluster.RoleViewer {
		t.Errorf("after the others expired, there are %d tokens, and the new one is %+v", n, c)
	}
	if _, _, err := s.Apply(DropProject{"acme"}); !errors.Is(err, cluster.ErrConflict) {
		t.Errorf("removing a project with a user: %v", err)
	}
	if c := must(t, s, DropUser{"ann"}, ann).Credential("new"); c != (cluster.Credential{}) {
		t.Errorf("a new user with the same name inherited %+v", c)
	}
}
