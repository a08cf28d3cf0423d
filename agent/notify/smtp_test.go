package notify

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/notify/mailtest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// startSMTP runs Debian's aiosmtpd, which demands TLS and a login, and stores its mail in dir.
func startSMTP(t *testing.T, dir string, encryption cluster.MailTLS) (address, ca string) {
	const python = "/usr/bin/python3"
	if exec.Command(python, "-c", "import aiosmtpd").Run() != nil {
		testenv.Missing(t, "needs python3-aiosmtpd; run `make test-long`")
	}
	https := httptest.NewTLSServer(nil) // for its certificate
	https.Close()
	key, err := x509.MarshalPKCS8PrivateKey(https.TLS.Certificates[0].PrivateKey)
	must(t, err)
	must(t, os.WriteFile(dir+"/key.pem", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	must(t, os.WriteFile(dir+"/cert.pem", []byte(caOf(https)), 0o600))
	cmd := exec.Command(python, "testdata/smtpd.py", dir, string(encryption))
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { stdin.Close(); _ = cmd.Wait() })
	_, err = fmt.Fscan(stdout, &address)
	must(t, err)
	return address, caOf(https)
}

func TestRealSMTPServer(t *testing.T) {
	testenv.NeedLong(t)
	for _, encryption := range []cluster.MailTLS{cluster.MailStartTLS, cluster.MailImplicitTLS} {
		t.Run(string(encryption), func(t *testing.T) {
			dir := t.TempDir()
			address, ca := startSMTP(t, dir, encryption)
			s := settings{
				Server: address, TLS: encryption, From: "VZ <vz@example.com>", User: "vz", Password: "SECRET",
				To: []string{"ops@example.com", "boss@example.com"},
			}
			for says, r := range map[string]request{"code 535": {Mail: &s, CACert: ca}, "certificate": {Mail: &s}} {
				if delivered, err := send(t, r, storm()); delivered || !strings.Contains(err.Error(), says) ||
					strings.Contains(err.Error(), "SECRET") {
					t.Errorf("got %v, want an error with %q", err, says)
				}
			}
			s.Password = "correct horse"
			m := storm()
			_, err := send(t, request{Mail: &s, CACert: ca}, m)
			must(t, err)
			files, _ := filepath.Glob(dir + "/*.eml")
			if len(files) != 1 {
				t.Fatalf("the server has stored %q", files)
			}
			raw, err := os.ReadFile(files[0])
			must(t, err)
			got, err := mailtest.Parse(raw)
			if must(t, err); got.Subject != "[vzcluster] "+m.Subject || !strings.Contains(got.To, "boss@") ||
				strings.ReplaceAll(got.Body, "\r", "") != m.text(mailText) {
				t.Errorf("got %.600s", raw)
			}
		})
	}
}
