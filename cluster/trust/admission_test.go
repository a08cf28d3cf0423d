package trust

import (
	"crypto/x509"
	"testing"
)

func TestStanding(t *testing.T) {
	ca := newTestCA(t, "c1")
	ids := ca.admitted(t, "h1", "h2", "h3", "h4") // at the versions 1 to 4
	h1, h2, h3, h4 := ids[0], ids[1], ids[2], ids[3]
	roster := func(version uint64, hosts ...*Identity) Roster {
		r := Roster{Version: version, Keys: map[string]string{}}
		for _, h := range hosts {
			r.Keys[h.Name] = h1.Roster.Keys[h.Name]
		}
		return r
	}
	// admit returns a host with a certificate from the CA, and with an admission that by has signed.
	admit := func(by *Identity, name string, version uint64) *Identity {
		id := ca.identity(t, name)
		var err error
		if id.Admissions, err = by.Admit(id.CertPEM, version); err != nil {
			t.Fatal(err)
		}
		return id
	}
	copied := ca.identity(t, "h2")
	copied.Admissions = h2.Admissions
	renamed := *h4
	key, _ := parseKey(h4.KeyPEM)
	renamed.CertPEM, _ = issue(ca.cert, ca.key, key.Public(), "h1", nil, credentials(t, h4).keys.Load().cert.NotBefore)
	for name, c := range map[string]struct {
		roster Roster
		peer   *Identity
		want   Standing
	}{
		"pinned":                                {roster(4, h1, h2, h3, h4), h4, Member},
		"admitted later":                        {roster(3, h1, h2, h3), h4, Newcomer},
		"admitted later by other newcomers":     {roster(1, h1), h4, Newcomer},
		"reinstalled later":                     {roster(2, h1, h2), admit(h1, "h2", 4), Newcomer},
		"removed":                               {roster(5, h1, h2, h3), h4, Former},
		"admitted by a removed host":            {roster(5, h1, h2, h3), admit(h4, "h5", 99), Former},
		"named like a member by a removed host": {roster(5, h1, h2, h3), admit(h4, "h1", 99), Former},
		"only a certificate from the CA":        {roster(1, h1), ca.identity(t, "h2"), Stranger},
		"admitted with the CA's key": {
			roster(1, h1), admit(&Identity{KeyPEM: ca.key, Admissions: h1.Admissions}, "h5", 99), Stranger,
		},
		"the admissions of another key":  {roster(1, h1), copied, Stranger},
		"the admissions of another name": {roster(1, h1), &renamed, Stranger},
		"another founder":                {roster(1, h1), ca.admitted(t, "h1", "h2")[1], Stranger},
	} {
		var certs []*x509.Certificate
		for _, der := range credentials(t, c.peer).hostChain().Certificate {
			cert, err := x509.ParseCertificate(der)
			if err != nil {
				t.Fatal(err)
			}
			certs = append(certs, cert)
		}
		if got := c.roster.judge(certs, credentials(t, h1).Founder); got != c.want {
			t.Errorf("%s: standing %d, want %d", name, got, c.want)
		}
	}
}
