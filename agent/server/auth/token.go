package auth

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// The sizes of the parts of an API token, before they are encoded in hex.
const (
	idBytes     = 6
	secretBytes = 32
)

// NewToken returns the text of a new API token, and the record to store.
func NewToken(user string, now time.Time, ttl time.Duration) (string, cluster.APIToken) {
	raw := make([]byte, idBytes+secretBytes)
	_, _ = rand.Read(raw) // never fails
	id := hex.EncodeToString(raw[:idBytes])
	secret := hex.EncodeToString(raw[idBytes:])
	return api.APITokenPrefix + id + "_" + secret, cluster.APIToken{
		ID: id, User: user, Hash: hash(secret), Created: now, Expires: now.Add(ttl),
	}
}

func hash(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

func parseToken(text string) (id, secret string, ok bool) {
	rest, prefixed := strings.CutPrefix(text, api.APITokenPrefix)
	id, secret, _ = strings.Cut(rest, "_")
	_, err := hex.DecodeString(id)
	validID := err == nil && len(id) == 2*idBytes
	return id, secret, prefixed && validID && len(secret) == 2*secretBytes
}

func matches(c cluster.Credential, secret string) bool {
	return subtle.ConstantTimeCompare([]byte(c.Token.Hash), []byte(hash(secret))) == 1
}

// login checks the request's API token with the leader, and fills in s. The replica alone is not enough, because it may
// have missed the token's creation or revocation. An address with too many failures can use only tokens that the
// replica knows, so its guesses cost the leader nothing.
func (g *Middleware) login(m *membership, r *http.Request, s *sender) error {
	const hint = "log in again with 'vzcluster login', or ask an administrator for a new token"
	fail := func(message string) error {
		if g.failures.add(s.Address, time.Now()) {
			return api.Errorf(api.CodeRateLimited, "wait, and try again with a valid API token",
				"too many failed logins from %s", s.Address)
		}
		return api.Errorf(api.CodeUnauthenticated, hint, "%s", message)
	}
	const invalid = "the API token is invalid or was revoked"
	id, secret, ok := parseToken(bearer(r))
	if !ok || m == nil {
		return fail(invalid)
	}
	if c := m.State().Credential(id); !matches(c, secret) && g.failures.exceeded(s.Address, time.Now()) {
		return fail(invalid)
	}
	ctx, cancel := context.WithTimeout(r.Context(), m.timeout)
	defer cancel()
	c, err := m.ReadCredential(ctx, id)
	switch {
	case err != nil && matches(m.State().Credential(id), secret):
		return errNoLeader()
	case err != nil, !matches(c, secret):
		return fail(invalid)
	case !m.CredentialTime().Before(c.Token.Expires):
		return fail("the API token expired at " + c.Token.Expires.Format(time.RFC3339))
	case cluster.IsInFuture(c.Token.Created, m.CredentialTime()):
		return fail("the API token was created at " + c.Token.Created.Format(time.RFC3339) +
			", so a clock is or was wrong")
	case c.Suspension != nil:
		return api.Errorf(api.CodeDenied, "ask an administrator of the cluster", "%s",
			c.Suspension.Describe(c.User.Project))
	}
	s.Caller = rpc.Caller{
		User: c.User.Name, Role: c.User.Role, Address: s.Address, Project: c.User.Project,
		Confined: c.User.Project != "",
	}
	s.Token = id
	s.Expires = c.Token.Expires
	s.Session = c.Token.IsLogin()
	s.Local = c.Token.Login.Local
	return nil
}

func errNoLeader() error {
	return api.Errorf(api.CodeNoQuorum, "try again later; an administrator can use the socket of a host",
		"cannot check the API token: this host has no leader")
}

// grants reports whether c still gives the caller the rights that the request began with.
func (o origin) grants(c cluster.Credential) bool {
	if c.Token.ID != o.Token || c.Suspension != nil {
		return false
	}
	if !c.User.Role.Includes(o.Role) {
		return false
	}
	sameProject := o.Confined && c.User.Project == o.Project
	return c.User.Project == "" || sameProject
}

const (
	// recheckInterval is the interval at which an open stream checks that its host has a leader.
	recheckInterval = time.Second
	// leaderlessGrace is how long a stream stays open on a host that cannot learn of revocations.
	leaderlessGrace = 30 * time.Second
)

// whileValid runs next. If the API token stops being valid, it cancels the request with the cause rpc.ErrRevoked, and
// makes all I/O on the connection fail. That takes a moment, in which the rest of a body could arrive. A body therefore
// ends only after the leader has confirmed the token again.
func (m *membership) whileValid(s sender, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	ctx, cancel := context.WithCancelCause(r.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.waitInvalid(ctx, s.origin)
		if ctx.Err() != nil {
			return
		}
		cancel(rpc.ErrRevoked)
		conn := http.NewResponseController(w)
		// A handler may be blocked in a read or in a write.
		_ = conn.SetReadDeadline(time.Now())
		_ = conn.SetWriteDeadline(time.Now())
	}()
	defer func() {
		cancel(nil)
		<-done
	}()
	r = r.WithContext(ctx)
	if r.Body != http.NoBody {
		r.Body = confirmedBody{r.Body, sync.OnceValue(func() error { return m.confirm(ctx, s.origin) })}
	}
	next(w, r)
}

// confirmedBody withholds the end of a body if confirm fails, and returns that error instead.
type confirmedBody struct {
	io.ReadCloser
	confirm func() error
}

func (b confirmedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF {
		if err := b.confirm(); err != nil {
			return 0, err
		}
	}
	return n, err
}

// confirm asks the leader whether o's token is still valid.
func (m *membership) confirm(ctx context.Context, o origin) error {
	ctx, cancel := context.WithTimeout(ctx, leaderlessGrace)
	defer cancel()
	c, err := m.ReadCredential(ctx, o.Token)
	if err != nil {
		return errNoLeader()
	}
	if !o.grants(c) || !m.CredentialTime().Before(o.Expires) {
		return errRevoked()
	}
	return nil
}

func errRevoked() error { return api.Errorf(api.CodeUnauthenticated, "", "%v", rpc.ErrRevoked) }

// afterBody runs next once the whole JSON body has arrived, unless the API token has stopped being valid by then. A
// sender could otherwise hold a request open, and finish it after the revocation. Next itself may revoke the token.
func (m *membership) afterBody(s sender, w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
	var body []byte
	var err error
	var reading context.Context
	m.whileValid(s, w, r, func(_ http.ResponseWriter, r *http.Request) {
		reading = r.Context()
		body, err = rpc.ReadBody(r)
	})
	if errors.Is(context.Cause(reading), rpc.ErrRevoked) {
		err = errRevoked()
	}
	if err != nil {
		refuse(w, err)
		return
	}
	r = r.WithContext(r.Context())
	r.Body = io.NopCloser(bytes.NewReader(body))
	next(w, r)
}

// waitInvalid returns when o's token has expired, was revoked or has lost rights, or when ctx is done.
func (m *membership) waitInvalid(ctx context.Context, o origin) {
	ctx, cancel := context.WithDeadline(ctx, o.Expires)
	defer cancel()
	tick := time.NewTicker(recheckInterval)
	defer tick.Stop()
	for seen := false; ctx.Err() == nil; {
		changed := m.Changed()
		valid := o.grants(m.State().Credential(o.Token))
		if seen && !valid {
			return
		}
		seen = valid
		if leader, _ := m.Leader(); !valid || leader == "" { // the replica may be behind
			if m.confirm(ctx, o) != nil {
				return
			}
		}
		select {
		case <-changed:
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}
