package account

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/vzcluster/vzcluster/cluster"
)

// maxAnswer limits a response of the identity provider, in bytes.
const maxAnswer = 1 << 20

// provider speaks OpenID Connect with an identity provider. It keeps nothing about a login in progress, so a login
// survives a change of leader. Instead, the state, the nonce and the PKCE challenge derive from a verifier that only
// the client has. A stolen authorization code is therefore useless even if the provider ignores PKCE.
type provider struct {
	*cluster.OIDCProvider
	remote     *oidc.Provider
	http       *http.Client
	scopes     []string
	discovered time.Time
}

// httpsOnly refuses to send a secret in clear text, and limits the size of responses.
type httpsOnly struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (t httpsOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Scheme != "https" {
		return nil, errors.New("the address does not use https")
	}
	res, err := t.next.RoundTrip(r)
	if err == nil {
		res.Body = http.MaxBytesReader(nil, res.Body, maxAnswer)
	}
	return res, err
}

// discover reads the provider's configuration document.
func discover(ctx context.Context, settings *cluster.OIDCProvider) (*provider, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if settings.CA != "" {
		if conf.RootCAs = x509.NewCertPool(); !conf.RootCAs.AppendCertsFromPEM([]byte(settings.CA)) {
			return nil, errors.New("the CA is not a certificate in the PEM format")
		}
		if strings.Contains(settings.CA, "PRIVATE KEY") { // responses show the CA
			return nil, errors.New("the CA contains a private key")
		}
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: conf, DisableKeepAlives: true}
	p := &provider{
		OIDCProvider: settings, scopes: settings.Scopes, discovered: time.Now(),
		http: &http.Client{Timeout: providerTimeout, Transport: httpsOnly{transport}},
	}
	var err error
	if p.remote, err = oidc.NewProvider(oidc.ClientContext(ctx, p.http), settings.Issuer); err != nil {
		return nil, err
	}
	if !strings.HasPrefix(p.remote.Endpoint().AuthURL, "https://") {
		return nil, errors.New("its authorization endpoint does not use https")
	}
	if len(p.scopes) == 0 {
		var offered struct {
			Scopes []string `json:"scopes_supported"`
		}
		_ = p.remote.Claims(&offered) // the list is optional
		// Some providers send groups only for this scope, and others refuse it.
		p.scopes = []string{"profile", "email"}
		if slices.Contains(offered.Scopes, "groups") {
			p.scopes = append(p.scopes, "groups")
		}
	}
	return p, nil
}

func (p *provider) config(redirect string) *oauth2.Config {
	return &oauth2.Config{
		ClientID: p.ClientID, ClientSecret: p.Secret, Endpoint: p.remote.Endpoint(), RedirectURL: redirect,
		Scopes: append([]string{oidc.ScopeOpenID}, p.scopes...),
	}
}

func stateOf(verifier string) string { return derive("state", verifier) }
func nonceOf(verifier string) string { return derive("nonce", verifier) }

// loginURL returns the address at which the user logs in.
func (p *provider) loginURL(redirect, verifier string) string {
	return p.config(redirect).AuthCodeURL(stateOf(verifier), oidc.Nonce(nonceOf(verifier)),
		oauth2.S256ChallengeOption(verifier))
}

// person is what the provider says about the user who has logged in.
type person struct {
	subject, name string
	groups        []string
}

// redeem exchanges an authorization code for an ID token, and verifies that.
func (p *provider) redeem(ctx context.Context, redirect, verifier, code string) (person, error) {
	ctx = oidc.ClientContext(ctx, p.http)
	token, err := p.config(redirect).Exchange(ctx, code, oauth2.VerifierOption(verifier))
	if refusal, ok := errors.AsType[*oauth2.RetrieveError](err); ok { // its text may repeat the client secret
		return person{}, fmt.Errorf("the token endpoint answered with status %d and the error %.40q",
			refusal.Response.StatusCode, refusal.ErrorCode)
	} else if err != nil {
		return person{}, err
	}
	raw, _ := token.Extra("id_token").(string)
	id, err := p.remote.Verifier(&oidc.Config{ClientID: p.ClientID}).Verify(ctx, raw)
	if err != nil {
		return person{}, err
	}
	var claims map[string]any
	if err := id.Claims(&claims); err != nil {
		return person{}, err
	}
	switch party, named := claims["azp"]; {
	case !equal(id.Nonce, nonceOf(verifier)):
		return person{}, errors.New("the ID token belongs to another login")
	case named && party != p.ClientID:
		return person{}, errors.New("the ID token was issued to another client")
	case id.Subject == "":
		return person{}, errors.New("the ID token has no subject")
	}
	groupsClaim := cmp.Or(p.GroupsClaim, "groups")
	if claims[groupsClaim] == nil && p.remote.UserInfoEndpoint() != "" { // some providers keep the ID token small
		info, err := p.remote.UserInfo(ctx, oauth2.StaticTokenSource(token))
		if err != nil || info.Subject != id.Subject || info.Claims(&claims) != nil { // err may repeat the access token
			return person{}, errors.New("the ID token has no groups, and the UserInfo endpoint gave no valid answer")
		}
	}
	names := slices.Concat(texts(claims[cmp.Or(p.NameClaim, "preferred_username")]), texts(claims["email"]))
	return person{id.Subject, userName(cmp.Or(append(names, id.Subject)...)), texts(claims[groupsClaim])}, nil
}

// texts returns the strings of a claim that is a string or a list.
func texts(claim any) (all []string) {
	list, ok := claim.([]any)
	if !ok {
		list = []any{claim}
	}
	for _, item := range list {
		if text, ok := item.(string); ok {
			all = append(all, text)
		}
	}
	return all
}

var unsafeInName = regexp.MustCompile(`[^a-z0-9._@-]+`)

// userName makes a name that the user has chosen safe to show.
func userName(claim string) string {
	name := unsafeInName.ReplaceAllString(strings.ToLower(claim), "-")
	return name[:min(len(name), cluster.MaxName-len(cluster.OIDCUserPrefix))]
}
