package account

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/server/auth"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// passwords serves the routes of passwords and TOTP.
type passwords struct {
	store  Store
	limits *limiter
	hasher hasher
}

func newPasswords(store Store, limits *limiter) *passwords {
	return &passwords{store, limits, make(hasher, 1)}
}

// attempt names the buckets that a check of a password and a code counts against. Strangers, clients with the device
// key and callers who are logged in share no bucket, so that none of them can lock the others out.
type attempt struct {
	work, failures []bucket
	codes          bucket
}

// bucketKey includes the password's hash, so that a new password starts without failures. It has a fixed size.
func bucketKey(class string, u cluster.User) string {
	return derive(class, u.Name+"\x00"+u.Secrets.Password)
}

// codeBucket does not depend on the password, which a caller could otherwise change to get more guesses.
func codeBucket(class string, u cluster.User) bucket {
	return bucket{codeFailures, derive(class, u.Name+"\x00"+u.Secrets.TOTP)}
}

func strangerAttempt(u cluster.User, address string) attempt {
	key := bucketKey("stranger", u)
	from := network(address)
	return attempt{
		work:     []bucket{{addressLogins, from}, {allLogins, ""}},
		failures: []bucket{{pairFailures, key + from}, {userFailures, key}, {addressFailures, from}},
		codes:    codeBucket("stranger", u),
	}
}

func trustedAttempt(class string, u cluster.User) attempt {
	key := bucketKey(class, u)
	return attempt{[]bucket{{userChanges, key}}, []bucket{{trustedFailures, key}}, codeBucket(class, u)}
}

// verify checks a password. If it is wrong, the error has the message wrong.
func (p *passwords) verify(ctx context.Context, a attempt, u cluster.User, password, wrong string) error {
	if err := p.limits.take(append(a.failures, a.work...)...); err != nil {
		return err
	}
	right, err := p.hasher.matches(ctx, u.Secrets.Password, password)
	if err == nil && !right {
		return api.Errorf(api.CodeDenied, "", "%s", wrong)
	}
	p.limits.giveBack(a.failures...)
	return err
}

// verifyCode checks a TOTP code, and returns its time step.
func (p *passwords) verifyCode(a attempt, secrets cluster.UserSecrets, code string) (int64, error) {
	if code == "" {
		return 0, api.Errorf(api.CodeTOTPRequired, "enter the code that your authenticator app shows",
			"a TOTP code is required")
	}
	if err := p.limits.take(a.codes); err != nil {
		return 0, err
	}
	step := stepOf(secrets.TOTP, code, secrets.TOTPStep, p.store.Date())
	if step == 0 {
		return 0, api.Errorf(api.CodeDenied, "wait for the next code, and check the clock of your device",
			"the TOTP code is wrong or was already used")
	}
	p.limits.giveBack(a.codes)
	return step, nil
}

// handleLogin treats a user who does not exist or has no password like one whose password is wrong.
func (p *passwords) handleLogin(r *http.Request, req api.PasswordLogin) (any, error) {
	u := cluster.User{Name: req.User}
	if stored := p.store.State().User(req.User); stored != nil {
		u = *stored
	}
	a := strangerAttempt(u, rpc.CallerOf(r.Context()).Address)
	if isDeviceKey(req.Device, u.Secrets.Password) {
		a = trustedAttempt("device", u)
		a.failures = []bucket{{trustedFailures, req.Device}} // a stolen key must not lock out the other devices
	}
	err := p.verify(r.Context(), a, u, req.Password, "the user name or the password is wrong")
	proof := state.Proof{Password: u.Secrets.Password}
	if err == nil && u.Secrets.TOTP != "" {
		proof.Step, err = p.verifyCode(a, u.Secrets, req.Code)
	}
	if err != nil {
		return nil, err
	}
	token, record := auth.NewToken(u.Name, p.store.Date(), auth.SessionLifetime)
	session, err := openSession(r.Context(), p.store, token, state.LogInWithPassword{Session: record, Proof: proof})
	session.Device = deviceKey(u.Secrets.Password)
	return session, err
}

// ownUser returns the caller's user, who has a password. An API token cannot set a first password, because that would
// outlast the token.
func (p *passwords) ownUser(r *http.Request) (cluster.User, error) {
	s := p.store.State()
	c, err := ownCredential(r, s)
	if err != nil {
		return cluster.User{}, err
	}
	switch u := *s.User(c.User.Name); {
	case u.OIDC != nil:
		return u, api.Errorf(api.CodeUsage, "change the password or the second factor there",
			"user %s logs in through the identity provider", u.Name)
	case u.Secrets.Password == "":
		return u, api.Errorf(api.CodeUsage, "ask an administrator to set the first one",
			"user %s has no password", u.Name)
	default:
		return u, nil
	}
}

func (p *passwords) handleChange(r *http.Request, req api.PasswordChange) (any, error) {
	u, err := p.ownUser(r)
	if err != nil {
		return nil, err
	}
	if err := checkPassword(req.New); err != nil {
		return nil, err
	}
	a := trustedAttempt("account", u)
	a.work = []bucket{{userChanges, u.Name}} // a new password must not reset this one
	if err := p.verify(r.Context(), a, u, req.Old, "the current password is wrong"); err != nil {
		return nil, err
	}
	hash, err := p.hasher.create(r.Context(), req.New)
	if err != nil {
		return nil, err
	}
	_, err = p.store.Commit(r.Context(), state.SetPassword{
		User: u.Name, Hash: hash, Proof: &state.Proof{Password: u.Secrets.Password}, Keep: auth.SessionID(r.Context()),
	})
	return api.PasswordChanged{Device: deviceKey(hash)}, err
}

func (p *passwords) handleSeed(r *http.Request) (any, error) {
	u, err := p.ownUser(r)
	if err != nil {
		return nil, err
	}
	if err := p.limits.take(bucket{userChanges, u.Name}); err != nil {
		return nil, err
	}
	return newSeed(u.Name)
}

func (p *passwords) handleTOTP(r *http.Request, req api.TOTPRequest) (any, error) {
	u, err := p.ownUser(r)
	if err != nil {
		return nil, err
	}
	secrets := u.Secrets
	switch {
	case req.Seed == "" && secrets.TOTP == "":
		return nil, api.Errorf(api.CodeConflict, "", "TOTP is already off for user %s", u.Name)
	case req.Seed == "":
	case !seedPattern.MatchString(req.Seed):
		return nil, api.Errorf(api.CodeUsage, "use a seed that the cluster has generated",
			"a TOTP seed must have 32 characters of Base32")
	default:
		secrets = cluster.UserSecrets{TOTP: req.Seed}
	}
	a := trustedAttempt("account", u)
	if err := p.verify(r.Context(), a, u, req.Password, "the password is wrong"); err != nil {
		return nil, err
	}
	step, err := p.verifyCode(a, secrets, req.Code)
	if err != nil {
		return nil, err
	}
	return commit(r, p.store, state.SetTOTP{
		User: u.Name, Seed: req.Seed, Proof: &state.Proof{Password: u.Secrets.Password, Step: step},
		Keep: auth.SessionID(r.Context()),
	})
}

// newHash checks a password that an administrator has chosen, and returns its hash.
func (p *passwords) newHash(ctx context.Context, password string) (string, error) {
	if err := checkPassword(password); err != nil {
		return "", err
	}
	return p.hasher.create(ctx, password)
}

// handleCreateUser stores the user and the password with one command, so that a refused password creates no user.
func (p *passwords) handleCreateUser(r *http.Request, req api.UserRequest) (any, error) {
	u := cluster.User{
		Name: req.Name, Role: req.Role, Project: cmp.Or(req.Project, rpc.CallerOf(r.Context()).Project),
		Created: time.Now().UTC(),
	}
	if req.Password != "" {
		var err error
		if u.Secrets.Password, err = p.newHash(r.Context(), req.Password); err != nil {
			return nil, err
		}
	}
	if _, err := p.store.Commit(r.Context(), state.AddUser{User: u}); err != nil {
		return nil, err
	}
	return api.NewUser(&u), nil
}

func (p *passwords) handleSet(r *http.Request, req api.PasswordRequest) (any, error) {
	hash, err := p.newHash(r.Context(), req.Password)
	if err != nil {
		return nil, err
	}
	return commit(r, p.store,
		state.SetPassword{User: r.PathValue("name"), Hash: hash, Keep: auth.SessionID(r.Context())})
}

func (p *passwords) handleRemove(r *http.Request) (any, error) {
	return commit(r, p.store, state.SetPassword{User: r.PathValue("name"), Keep: auth.SessionID(r.Context())})
}

func (p *passwords) handleRemoveTOTP(r *http.Request) (any, error) {
	return commit(r, p.store, state.SetTOTP{User: r.PathValue("name"), Keep: auth.SessionID(r.Context())})
}
