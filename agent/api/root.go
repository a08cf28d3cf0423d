package api

import (
	"crypto/rand"
	"strings"

	"github.com/GehirnInc/crypt/sha512_crypt"
	"golang.org/x/crypto/ssh"

	"github.com/vzcluster/vzcluster/cluster"
)

// RootAccess holds the SSH keys and the password of a container's root user. No response includes them.
type RootAccess struct {
	SSHKeys  []string `json:"ssh_keys,omitempty"` // public keys for root, as lines of authorized_keys
	Password string   `json:"password,omitempty"` // of root, in clear text; only its hash is stored
}

// maxRootPassword is in bytes. The time to hash a password grows with the square of its length.
const maxRootPassword = 256

// Login checks the keys and hashes the password. It returns zero if there is neither. Errors have CodeUsage, and do not
// quote the input, which may be a private key.
func (a RootAccess) Login() (login cluster.RootLogin, err error) {
	var keys []string
	for line := range strings.Lines(strings.Join(a.SSHKeys, "\n")) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line)); err != nil {
			return login, Errorf(CodeUsage, "use the content of a file such as ~/.ssh/id_ed25519.pub",
				"SSH key %d is not a public key", len(keys)+1)
		}
		keys = append(keys, line)
	}
	switch {
	case len(a.Password) > maxRootPassword || strings.ContainsAny(a.Password, "\x00\r\n"):
		return login, Errorf(CodeUsage, "", "the password must be one line of at most %d bytes", maxRootPassword)
	case a.Password != "":
		if login.Hash, err = sha512_crypt.New().Generate([]byte(a.Password), nil); err != nil {
			return login, Errorf(CodeFailed, "", "failed to hash the password: %v", err)
		}
	case keys == nil:
		return login, nil
	}
	login.ID = rand.Text()
	login.Keys = strings.Join(keys, "\n")
	if err := login.Check(); err != nil {
		return cluster.RootLogin{}, Errorf(CodeUsage, "", "%v", err)
	}
	return login, nil
}
