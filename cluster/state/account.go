package state

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Proof says what the leader has checked a user's password and TOTP code against. The state refuses it if that has
// changed since, so neither an old password nor a used code wins a race.
type Proof struct {
	Password string `json:"password"`       // the hash
	Step     int64  `json:"step,omitempty"` // the time step of the code; 0: no code was checked
}

// localUser returns a copy of a user who can have a password. It refuses a proof whose password is out of date.
func (s *State) localUser(name string, proof *Proof) (cluster.User, error) {
	u, err := s.mustUser(name)
	switch {
	case err != nil:
		return cluster.User{}, err
	case u.OIDC != nil:
		return *u, cluster.Refuse(cluster.ErrInvalid,
			"user %s logs in through the identity provider; change the password or the second factor there", name)
	case proof == nil:
		return *u, nil
	case proof.Password == "" || proof.Password != u.Secrets.Password:
		return *u, cluster.Refuse(cluster.ErrToken, "the password has changed; use the new one")
	}
	return *u, nil
}

// useCode marks the code of a proof as used, if the user needs one.
func (p Proof) useCode(u *cluster.User) error {
	if u.Secrets.TOTP == "" {
		return nil
	}
	if p.Step <= u.Secrets.TOTPStep {
		return cluster.Refuse(cluster.ErrToken, "the TOTP code was already used; wait for the next one")
	}
	u.Secrets.TOTPStep = p.Step
	return nil
}

// putSecrets stores a user with new secrets, and ends the user's login links and sessions except keep.
func (s *State) putSecrets(u cluster.User, keep string) (any, error) {
	var ended []string
	for _, t := range s.APITokens(u.Name) {
		if t.IsLogin() && !t.Login.Local && t.ID != keep {
			ended = append(ended, t.ID)
		}
	}
	drop(s, &s.apiTokens, ended...)
	return s.putUser(u)
}

// SetPassword replaces a user's password, and ends the user's other sessions. The result is the *User.
type SetPassword struct {
	User  string `json:"user"`
	Hash  string `json:"hash"`            // empty removes the password and TOTP
	Proof *Proof `json:"proof,omitempty"` // of the old password; nil for an administrator
	Keep  string `json:"keep,omitempty"`  // ID of the caller's session
}

func (c SetPassword) apply(s *State) (any, error) {
	u, err := s.localUser(c.User, c.Proof)
	if err != nil {
		return nil, err
	}
	u.Secrets.Password = c.Hash
	if c.Hash == "" {
		u.Secrets = cluster.UserSecrets{}
	}
	return s.putSecrets(u, c.Keep)
}

// SetTOTP turns a user's TOTP on or off, and ends the user's other sessions. The result is the *User.
type SetTOTP struct {
	User  string `json:"user"`
	Seed  string `json:"seed"`            // empty turns it off
	Proof *Proof `json:"proof,omitempty"` // with a code of the new seed, or else of the old; nil for an administrator
	Keep  string `json:"keep,omitempty"`  // ID of the caller's session
}

func (c SetTOTP) apply(s *State) (any, error) {
	u, err := s.localUser(c.User, c.Proof)
	switch {
	case err != nil:
		return nil, err
	case c.Seed == "" && u.Secrets.TOTP == "":
		return &u, nil
	case c.Seed != "" && u.Secrets.TOTP != "":
		return nil, cluster.Refuse(cluster.ErrConflict, "user %s already has TOTP; turn it off first", c.User)
	case c.Seed != "":
		u.Secrets.TOTP = c.Seed
		u.Secrets.TOTPStep = 0
	}
	if c.Proof != nil {
		if err := c.Proof.useCode(&u); err != nil {
			return nil, err
		}
	}
	u.Secrets.TOTP = c.Seed
	return s.putSecrets(u, c.Keep)
}

// LogInWithPassword stores a session of the user Session.User. The result is the session's *APIToken.
type LogInWithPassword struct {
	Session cluster.APIToken `json:"session"`
	Proof   Proof            `json:"proof"`
}

func (c LogInWithPassword) apply(s *State) (any, error) {
	u, err := s.localUser(c.Session.User, &c.Proof)
	if err == nil {
		err = c.Proof.useCode(&u)
	}
	if err != nil {
		return nil, err
	}
	return s.logIn(u, c.Session, cluster.LoginPassword)
}

// logIn stores a user and a session of that user.
func (s *State) logIn(u cluster.User, t cluster.APIToken, method cluster.LoginMethod) (any, error) {
	if !t.Expires.After(t.Created) {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the lifetime of a session must be positive")
	}
	if _, err := s.putUser(u); err != nil {
		return nil, err
	}
	t.User = u.Name
	t.Login = cluster.Login{Until: t.Expires, Method: method}
	return s.putLogin(t, cluster.MaxSessions)
}

// AddOwnToken stores an API token for the user of the token or session Creator. Unless that is a session from a
// password or an identity provider, the new token ends with it. The result is the *APIToken.
type AddOwnToken struct {
	Token   cluster.APIToken `json:"token"`
	Creator string           `json:"creator"`
}

func (c AddOwnToken) apply(s *State) (any, error) {
	t := c.Token
	creator := s.Credential(c.Creator)
	if !creator.Token.Expires.After(t.Created) || creator.Token.Login.Local {
		return nil, cluster.Refuse(cluster.ErrToken, "your login has ended; log in again")
	}
	if limit := creator.TokenLimit(t.Created); t.Expires.After(limit) {
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"an API token from this login must expire by %s; choose a shorter lifetime, or ask an administrator",
			limit.UTC().Format("2006-01-02 15:04 UTC"))
	}

	t.User = creator.User.Name
	t.Login = cluster.Login{}
	if creator.Token.Login.Method == "" {
		t.Login.Parent = c.Creator
	}
	s.dropInvalidLogins() // they must not count against MaxAPITokens
	return AddAPIToken{Token: t}.apply(s)
}
