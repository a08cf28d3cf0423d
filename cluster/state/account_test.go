package state

import (
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// session returns a token that is valid from minute 1 to minute 60.
func session(id, user string) cluster.APIToken {
	return cluster.APIToken{ID: id, User: user, Hash: "h", Created: at(1), Expires: at(60)}
}

const testIssuer = "https://id.example"

func oidcLogin(id, subject, name string, groups ...string) LogInWithOIDC {
	identity := cluster.OIDCIdentity{Issuer: testIssuer, Subject: subject, Groups: groups}
	return LogInWithOIDC{identity, name, session(id, "")}
}

// wantValid checks which API tokens and sessions are valid, in the order of their IDs.
func wantValid(t *testing.T, s *State, want string) {
	t.Helper()
	var ids []string
	for _, token := range s.APITokens("") {
		if s.Credential(token.ID).Token.ID != "" {
			ids = append(ids, token.ID)
		}
	}
	if got := strings.Join(ids, " "); got != want {
		t.Errorf("the valid tokens are %q, want %q", got, want)
	}
}

func withAnn(t *testing.T) *State {
	return must(t, NewState(), AddUser{cluster.User{Name: "ann", Role: cluster.RoleViewer}},
		SetPassword{User: "ann", Hash: "old"}, LogInWithPassword{session("a", "ann"), Proof{Password: "old"}},
		LogInWithPassword{session("b", "ann"), Proof{Password: "old"}}, AddAPIToken{session("token", "ann")})
}

func TestNewPasswordEndsOtherSessions(t *testing.T) {
	change := SetPassword{User: "ann", Hash: "new", Proof: &Proof{Password: "old"}, Keep: "a"}
	s := must(t, withAnn(t), change)
	wantValid(t, s, "a token")
	refuses(t, s, change, cluster.ErrToken)
	refuses(t, s, LogInWithPassword{session("late", "ann"), Proof{Password: "old"}}, cluster.ErrToken)
	if got := s.Credential("a").User.Secrets; got != (cluster.UserSecrets{}) {
		t.Errorf("a credential has the secrets %+v", got)
	}
	s = must(t, s, SetPassword{User: "ann"})
	wantValid(t, s, "token")
	refuses(t, s, LogInWithPassword{session("none", "ann"), Proof{}}, cluster.ErrToken)
}

func TestTOTPCodeWorksOnce(t *testing.T) {
	login := func(id string, step int64) Command { return LogInWithPassword{session(id, "ann"), Proof{"old", step}} }
	s := must(t, withAnn(t), SetTOTP{User: "ann", Seed: "seed", Proof: &Proof{"old", 5}, Keep: "a"})
	wantValid(t, s, "a token")
	refuses(t, s, login("c", 0), cluster.ErrToken)
	refuses(t, s, login("c", 5), cluster.ErrToken)
	s, err := ReadState(strings.NewReader(dump(t, must(t, s, login("c", 6)))))
	if err != nil {
		t.Fatal(err)
	}
	refuses(t, s, login("d", 6), cluster.ErrToken)
	refuses(t, s, SetTOTP{User: "ann", Proof: &Proof{"old", 6}}, cluster.ErrToken)
	refuses(t, s, SetTOTP{User: "ann", Seed: "other", Proof: &Proof{"old", 7}}, cluster.ErrConflict)
	must(t, s, SetTOTP{User: "ann"}, login("d", 0))
}

func TestOwnTokensAreNoStrongerThanTheirCreator(t *testing.T) {
	own := func(id, creator string, ttl time.Duration) Command {
		token := session(id, "someone")
		token.Expires = token.Created.Add(ttl)
		return AddOwnToken{token, creator}
	}
	s := withAnn(t)
	refuses(t, s, own("x", "a", cluster.MaxOwnTokenTTL+1), cluster.ErrInvalid)
	refuses(t, s, own("x", "token", time.Hour), cluster.ErrInvalid)
	refuses(t, s, own("x", "unknown", time.Minute), cluster.ErrToken)
	s = must(t, s, own("year", "a", cluster.MaxOwnTokenTTL), own("x", "token", time.Minute), own("y", "x", time.Minute))
	if user := s.Credential("y").User.Name; user != "ann" {
		t.Errorf("the token belongs to %q", user)
	}
	wantValid(t, must(t, s, RevokeAPIToken{"a"}, RevokeAPIToken{"token"}), "b year")
}

func withProvider(t *testing.T) *State {
	mapping := func(group string, role cluster.Role, project string) Command {
		return MapGroup{Mapping: cluster.GroupMapping{Group: group, Role: role, Project: project}}
	}
	return must(t, must(t, NewState(), threeHosts()...), AddUser{cluster.User{Name: "ann", Role: cluster.RoleAdmin}},
		SetPassword{User: "ann", Hash: "hash"}, AddProject{cluster.Project{Name: "acme"}},
		SetOIDC{cluster.OIDCClient{Issuer: testIssuer, ClientID: "c"}, new("secret")},
		mapping("customers", cluster.RoleAdmin, "acme"), mapping("audit", cluster.RoleViewer, ""),
		mapping("ops", cluster.RoleOperator, ""))
}

func TestOIDCUsersFollowTheirGroups(t *testing.T) {
	s := withProvider(t)
	refuses(t, s, DropProject{"acme"}, cluster.ErrConflict)
	refuses(t, s, oidcLogin("a", "1", "ann", "unknown"), cluster.ErrToken)
	refuses(t, s, SetOIDC{Client: cluster.OIDCClient{Issuer: "https://other", ClientID: "c"}}, cluster.ErrConflict)
	want := func(id, rights string) {
		t.Helper()
		if u := s.Credential(id).User; strings.TrimSpace(u.Name+" "+string(u.Role)+" "+u.Project) != rights {
			t.Errorf("session %s has %+v, want %q", id, u, rights)
		}
	}
	s = must(t, s, oidcLogin("a", "1", "ann", "audit", "customers", "ops"), oidcLogin("b", "2", "ann", "audit"))
	want("a", "oidc:ann operator")
	want("b", "oidc:ann-2 viewer")
	refuses(t, s, SetUser{Name: "oidc:ann", Role: new(cluster.RoleAdmin)}, cluster.ErrInvalid)
	refuses(t, s, SetPassword{User: "oidc:ann", Hash: "h"}, cluster.ErrInvalid)
	long := session("long", "")
	long.Expires = long.Created.Add(cluster.MaxOIDCTokenTTL + 1)
	refuses(t, s, AddOwnToken{long, "a"}, cluster.ErrInvalid)

	s = must(t, s, oidcLogin("c", "1", "renamed", "audit", "customers"))
	want("a", "oidc:ann viewer")
	s = must(t, s, MapGroup{cluster.GroupMapping{Group: "audit"}, true})
	want("c", "oidc:ann admin acme")
	wantValid(t, s, "a c")
	if s = must(t, s, DropOIDC{}); len(s.Users()) != 1 || s.User("ann").OIDC != nil {
		t.Errorf("the state is %s", dump(t, s))
	}
}

func TestClusterRestoreKeepsLogins(t *testing.T) {
	s := must(t, withProvider(t), oidcLogin("a", "1", "bob", "customers"), AddOwnToken{session("own", ""), "a"})
	s, err := ReadState(strings.NewReader(dump(t, s)))
	if err != nil {
		t.Fatal(err)
	}
	m := s.Backups().Manifest(&cluster.Operation{Backup: &cluster.BackupJob{}}, at(9))
	fresh := must(t, NewState(), append(threeHosts()[:5], addTarget(),
		BeginClusterRestore{backupOp("c", cluster.OpRestoreCluster, cluster.BackupJob{}), *m})...)
	wantValid(t, fresh, "own")
	if fresh.OIDC().Secret != "secret" || fresh.OIDCUser(testIssuer, "1") == nil ||
		fresh.User("ann").Secrets.Password != "hash" {
		t.Errorf("the restored state is %s", dump(t, fresh))
	}
}
