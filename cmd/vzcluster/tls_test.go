package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// hostIdentity creates a host identity signed by the given CA.
func hostIdentity(t *testing.T, ca, caKey []byte, name string) *trust.Identity {
	t.Helper()
	key, csr, err := trust.NewKeyAndCSR(name)
	if err != nil {
		t.Fatal(err)
	}
	cert, _, err := trust.Issue(ca, caKey, csr, name, nil)
	if err != nil {
		t.Fatal(err)
	}
	return &trust.Identity{Name: name, CertPEM: cert, KeyPEM: key, CACertPEM: ca, GossipKey: make([]byte, 32)}
}

func TestHTTPSWithAnIdentity(t *testing.T) {
	ca, caKey, err := trust.NewCA("cluster1")
	if err != nil {
		t.Fatal(err)
	}
	var caller string
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, _, _ = trust.PeerOf(*r.TLS)
		_, _ = io.WriteString(w, "[]")
	}))
	if s.TLS, err = trust.ServerTLS(hostIdentity(t, ca, caKey, "host1"), "http/1.1"); err != nil {
		t.Fatal(err)
	}
	s.StartTLS()
	defer s.Close()
	dir := t.TempDir()
	if err := trust.SaveIdentity(dir, hostIdentity(t, ca, caKey, "host2")); err != nil {
		t.Fatal(err)
	}
	f := newAgent(t, nil)
	with := func(dir string) func(*command.Env) {
		return func(e *command.Env) {
			e.Getenv = func(k string) string { return map[string]string{"VZCLUSTER_IDENTITY": dir}[k] }
		}
	}
	if r := f.RunWith(with(dir), "", "ls", "-H", s.URL, "-o", "json"); r.Code != 0 || r.Stdout != "[]\n" || caller != "host2" {
		t.Errorf("a member: %+v, seen as %q", r, caller)
	}

	otherCA, otherKey, err := trust.NewCA("cluster2")
	if err != nil {
		t.Fatal(err)
	}
	foreign := t.TempDir()
	if err := trust.SaveIdentity(foreign, hostIdentity(t, otherCA, otherKey, "host2")); err != nil {
		t.Fatal(err)
	}
	if r := f.RunWith(with(foreign), "", "ls", "-H", s.URL); r.Code != 1 || !strings.Contains(r.Stderr, "not a member of this cluster") {
		t.Errorf("a foreign identity: %+v", r)
	}
	if err := os.WriteFile(filepath.Join(foreign, "identity.pem"), []byte("rubbish"), 0o600); err != nil {
		t.Fatal(err)
	}
	if r := f.RunWith(with(foreign), "", "ls", "-H", s.URL); r.Code != 1 || strings.Count(r.Stderr, "\n") != 1 {
		t.Errorf("a broken identity: %+v", r)
	}
}
