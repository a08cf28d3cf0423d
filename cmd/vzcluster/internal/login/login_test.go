package login

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// signer is a certificate with its key.
type signer struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

func (s signer) fingerprint() string { return fmt.Sprintf("%x", sha256.Sum256(s.cert.Raw)) }

// sign issues template for key, or for a new key. A zero signer makes it self-signed.
func (s signer) sign(template x509.Certificate, key ed25519.PrivateKey) signer {
	if key == nil {
		_, key, _ = ed25519.GenerateKey(nil)
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	if s.cert == nil {
		s = signer{&template, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, &template, s.cert, key.Public(), s.key)
	if err != nil {
		panic(err)
	}
	cert, _ := x509.ParseCertificate(der)
	return signer{cert, key}
}

func newCA(name, scheme string) signer {
	return signer{}.sign(x509.Certificate{
		Subject: pkix.Name{CommonName: name}, URIs: []*url.URL{{Scheme: scheme, Host: "c1"}},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}, nil)
}

// server accepts every API token that starts with "of-", and counts the requests.
type server struct {
	*httptest.Server
	chain    atomic.Pointer[tls.Certificate]
	pinned   atomic.Pointer[tls.Certificate] // if set, for clients that ask for the cluster's certificate
	requests atomic.Int32
	redirect atomic.Pointer[string]
	routes   http.ServeMux // take precedence
}

func newServer(t *testing.T, ca signer) *server {
	s := &server{}
	s.present(ca, nil, ca)
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		user, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer of-")
		handler, pattern := s.routes.Handler(r)
		switch to := s.redirect.Load(); {
		case pattern != "":
			handler.ServeHTTP(w, r)
		case to != nil:
			http.Redirect(w, r, *to+r.URL.Path, http.StatusTemporaryRedirect)
		case ok:
			_ = json.NewEncoder(w).Encode(map[string]string{"user": user})
		default:
			w.WriteHeader(http.StatusUnauthorized)
			_ = json.NewEncoder(w).Encode(api.Errorf(api.CodeDenied, "", "invalid API token"))
		}
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if c := s.pinned.Load(); c != nil && hello.ServerName == "pinned.vzcluster.invalid" {
			return &tls.Config{Certificates: []tls.Certificate{*c}}, nil
		}
		return &tls.Config{Certificates: []tls.Certificate{*s.chain.Load()}}, nil
	}}
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

// present makes the server send a new certificate from ca for the addresses ips, followed by rest.
func (s *server) present(ca signer, ips []net.IP, rest ...signer) {
	leaf := ca.sign(x509.Certificate{Subject: pkix.Name{CommonName: "host1"}, IPAddresses: ips}, nil)
	chain := &tls.Certificate{Certificate: [][]byte{leaf.cert.Raw}, PrivateKey: leaf.key}
	for _, c := range rest {
		chain.Certificate = append(chain.Certificate, c.cert.Raw)
	}
	s.chain.Store(chain)
}

// laptop runs commands with a configuration of its own. Its command "me" prints the user that the server sees.
type laptop struct {
	*testing.T
	env      map[string]string
	terminal bool
}

func newLaptop(t *testing.T) *laptop {
	t.Setenv("VZCLUSTER_HOST", "")
	return &laptop{T: t, env: map[string]string{"HOME": t.TempDir()}}
}

// run fails the test unless the command line exits with code and prints want.
func (l *laptop) run(stdin, line string, code int, want string) string {
	l.Helper()
	var out strings.Builder
	e := clitest.NewEnv(&out, &out)
	e.Stdin = iotest.OneByteReader(strings.NewReader(stdin)) // a terminal never delivers more than a line
	e.Getenv, e.IsTerminal = func(k string) string { return l.env[k] }, func(any) bool { return l.terminal }
	me := func(ctx context.Context, e *command.Env, _ *cli.Context, cl *client.Client) error {
		id, err := cl.WhoAmI(ctx)
		fmt.Fprintf(e.Stdout, "I am %s", id.User)
		return err
	}
	all := append(Commands(), &cli.Command{Name: "me", Action: command.WithClient(0, 0, me)},
		&cli.Command{Name: "here", Action: command.WithHostClient(0, 0, me)})
	got := e.Run(l.Context(), all, strings.Fields("vzcluster "+line))
	if got != code || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "of-") {
		l.Errorf("%s: exit code %d, printed %q\nwant %d, %q and no token", line, got, out.String(), code, want)
	}
	return out.String()
}

func (l *laptop) login(s *server, ca signer, user string) {
	l.Helper()
	l.run("of-"+user+"\n", fmt.Sprintf("login %s --name %s --ca-fingerprint %s", s.URL, user, ca.fingerprint()), 0,
		"as "+user)
}

func TestNoTokenReachesAnUnverifiedServer(t *testing.T) {
	ca, other := newCA("ca", "vzcluster"), newCA("other", "vzcluster")
	l, s := newLaptop(t), newServer(t, ca)
	login := "login --token of-ann " + s.URL
	l.run("", login, 2, ca.fingerprint())
	l.run("", login+" --ca-fingerprint "+other.fingerprint(), 1, "has no CA with the fingerprint")
	l.run("", login+" --ca-fingerprint "+ca.fingerprint()[:16], 2, "invalid CA fingerprint")
	l.run("", login+" --ca-fingerprint=", 2, "invalid CA fingerprint")
	l.run("", strings.Replace(login, "https", "http", 1), 2, "invalid agent address")
	l.terminal = true
	l.run("n\n", login, 1, "canceled")
	s.present(other, nil, other, ca) // anyone can present the public CA
	l.run("", login+" --ca-fingerprint "+ca.fingerprint(), 1, "invalid certificate")
	company := newCA("company", "https") // signs other servers too, so the name counts
	s.present(company, []net.IP{{192, 0, 2, 1}}, company)
	l.run("", login+" --ca-fingerprint "+company.fingerprint(), 1, "invalid certificate")
	if files, _ := os.ReadDir(l.env["HOME"]); s.requests.Load() != 0 || len(files) != 0 {
		t.Errorf("the server got %d requests, and the home directory has %v", s.requests.Load(), files)
	}
	s.present(company, []net.IP{{127, 0, 0, 1}}, company)
	l.run("y\nof-ann\n", "login "+s.URL, 0, company.fingerprint())
	l.run("", "me", 0, "I am ann")
}

func TestContexts(t *testing.T) {
	ca := newCA("ca", "vzcluster")
	l, s := newLaptop(t), newServer(t, ca)
	var logins sync.WaitGroup
	for i := range 8 {
		logins.Go(func() {
			store := (&command.Env{Getenv: func(k string) string { return l.env[k] }}).Contexts()
			if err := store.Update(func(f *contexts.File) error {
				f.Contexts[fmt.Sprint("c", i)] = contexts.Context{URL: "https://192.0.2.1:7443"}
				return nil
			}); err != nil {
				t.Error(err)
			}
		})
	}
	logins.Wait()
	l.login(s, ca, "ann")
	l.run("of-bob", "login --name bob "+s.URL, 0, "as bob") // the CA is known
	l.run("wrong", "login --name bob "+s.URL, 1, "invalid API token")
	l.run("", "login --name eve "+s.URL, 2, "missing API token")
	l.run("", "login --name local "+s.URL, 2, "invalid context name")
	file := filepath.Join(l.env["HOME"], ".config/vzcluster/contexts.yaml")
	if info, err := os.Stat(file); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file: %v, %v", info, err)
	}
	l.run("", "context ls -o name", 0, "local\nann\nbob\nc0\nc1\nc2\nc3\nc4\nc5\nc6\nc7\n")
	l.run("", "context ls -o json", 0, ca.fingerprint())
	l.run("", "me", 0, "I am bob")
	l.run("", "me --context ann", 0, "I am ann")
	l.run("", "me --context=", 2, "must not be empty")
	l.run("", "me --context ann -H "+s.URL, 2, "cannot be combined")
	l.run("", "here --context ann", 2, "works only on a host")
	l.run("", "here -H "+s.URL, 2, "works only on a host")
	l.run("", "context use eve", 3, "not found")
	l.run("", "context use ann", 0, "")
	l.run("", "me -H "+s.URL, 0, "I am ann")
	l.run("", "logout", 0, "logged out")
	l.run("", "me", 1, "not logged in to context ann")
	l.run("", "context use local", 0, "")
	l.run("", "me -H "+s.URL, 2, "choose one with --context")
	l.run("", "context rm bob", 0, "")
	if text, _ := os.ReadFile(file); strings.Contains(string(text), "of-") {
		t.Errorf("a token remains:\n%s", text)
	}
	clitest.WriteFile(t, file, "contexts:\n  ann:\n    token: of-ann\n    extra: 1\n")
	l.run("", "me", 1, "invalid contexts in "+file)
}

func TestATokenStaysWithItsURL(t *testing.T) {
	ca := newCA("ca", "vzcluster")
	l, s, other := newLaptop(t), newServer(t, ca), newServer(t, ca)
	l.login(s, ca, "ann")
	l.run("", "me -H "+other.URL, 1, "not logged in to "+other.URL)
	l.run("", "login --name ann --ca-fingerprint "+ca.fingerprint()+" "+other.URL, 2, "missing API token")

	file := filepath.Join(t.TempDir(), "ca.pem")
	clitest.WriteFile(t, file, l.run("", "context ca", 0, "BEGIN CERTIFICATE"))
	script := newLaptop(t)
	script.env["VZCLUSTER_TOKEN"] = "of-bot"
	script.run("", "me", 2, "VZCLUSTER_HOST is not")
	script.env["VZCLUSTER_HOST"] = s.URL
	t.Setenv("VZCLUSTER_HOST", s.URL)
	script.run("", "me", 1, "set VZCLUSTER_CA")
	script.env["VZCLUSTER_CA"] = file
	script.run("", "me", 0, "I am bot")
	script.run("", "me -H "+other.URL, 1, "not logged in")

	s.redirect.Store(&other.URL)
	l.run("", "me --context ann", 1, "refused a redirect")
	if n := other.requests.Load(); n != 0 {
		t.Errorf("the other server got %d requests", n)
	}
}

func TestRotatedCA(t *testing.T) {
	first, second, third := newCA("first", "vzcluster"), newCA("second", "vzcluster"), newCA("third", "vzcluster")
	l, s := newLaptop(t), newServer(t, first)
	l.login(s, first, "ann")
	s.present(second, nil, second, first.sign(*second.cert, second.key))
	l.run("", "me", 1, "is not trusted") // the old key may be stolen, so its signature proves nothing
	l.run("", "login --name ann --ca-fingerprint "+second.fingerprint()+" "+s.URL, 0, "as ann")
	l.run("", "context ls -o wide", 0, second.fingerprint())

	before := s.requests.Load()
	for _, ca := range []signer{first, third} {
		s.present(ca, nil, ca)
		l.run("", "me", 1, "run 'vzcluster login "+s.URL+" --name ann --ca-fingerprint FINGERPRINT'")
	}
	l.run("", "login --name ann "+s.URL, 2, "has changed since your last login")
	if s.requests.Load() != before {
		t.Error("the token was sent to a server with another CA")
	}
	l.run("", "login --name ann --ca-fingerprint SHA256:"+strings.ToUpper(third.fingerprint())+" "+s.URL, 0, "as ann")
	l.run("", "me", 0, "I am ann")
}

func TestRunningClientRereadsTheCA(t *testing.T) {
	old, next := newCA("old", "vzcluster"), newCA("next", "vzcluster")
	l, s := newLaptop(t), newServer(t, old)
	l.login(s, old, "ann")
	running, err := contexts.Store{Getenv: func(k string) string { return l.env[k] }}.Choose("ann", "")
	if err != nil {
		t.Fatal(err)
	}
	s.present(next, nil, next)
	if _, err := running.WhoAmI(t.Context()); api.CodeOf(err) != api.CodeDenied {
		t.Errorf("before the second login: %v", err)
	}
	l.login(s, next, "ann")
	if _, err := running.WhoAmI(t.Context()); err != nil {
		t.Errorf("after the second login: %v", err)
	}
}

// TestMain makes the system trust one CA. Go reads that setting once.
func TestMain(m *testing.M) {
	f, err := os.CreateTemp("", "vzcluster-roots-")
	if err == nil {
		defer os.Remove(f.Name())
		err = errors.Join(pem.Encode(f, &pem.Block{Type: "CERTIFICATE", Bytes: publicCA.cert.Raw}), f.Close(),
			os.Setenv("SSL_CERT_FILE", f.Name()))
	}
	if err != nil {
		panic(err)
	}
	m.Run()
}

var publicCA = newCA("public", "https")

func TestCertificateThatTheSystemTrusts(t *testing.T) {
	ca := newCA("ca", "vzcluster")
	l, s := newLaptop(t), newServer(t, ca)
	l.login(s, ca, "ann")
	ofCluster := s.chain.Load()
	s.present(publicCA, []net.IP{{127, 0, 0, 1}})
	l.run("", "me", 1, "not from the pinned CA")
	l.run("of-bob", "login "+s.URL, 0, "as bob")
	l.run("", "me", 0, "I am bob")
	l.run("", "context ca", 3, "has no CA")
	s.present(publicCA, []net.IP{{192, 0, 2, 1}})
	l.run("", "me", 1, "is not trusted")

	s.pinned.Store(ofCluster) // an agent presents both
	l.run("", "me --context ann", 0, "I am ann")
	newLaptop(t).login(s, ca, "eve")
}
