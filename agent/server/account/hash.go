package account

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/crypto/argon2"

	"github.com/vzcluster/vzcluster/agent/api"
)

// The parameters of Argon2id are the minimum that OWASP recommends. The leader also runs raft and containers.
const (
	hashKiB, hashPasses = 19 << 10, 2
	saltBytes, keyBytes = 16, 32
)

// hashQueueTimeout is how long a request waits for its turn to compute a hash.
const hashQueueTimeout = 10 * time.Second

// The limits of a password's length, in characters.
const minPassword, maxPassword = 12, 256

// checkPassword returns an error unless a new password is acceptable. The error never quotes it.
func checkPassword(password string) error {
	switch n := utf8.RuneCountInString(password); {
	case n < minPassword || n > maxPassword:
		return api.Errorf(api.CodeUsage, "choose another one", "a password must have %d to %d characters",
			minPassword, maxPassword)
	case strings.TrimSpace(password) != password || strings.ContainsFunc(password, unicode.IsControl):
		return api.Errorf(api.CodeUsage, "choose another one", // the command line could not read it
			"a password must not start or end with a space, or contain a control character")
	}
	return nil
}

// hasher computes one hash at a time, which bounds its memory and CPU time. It must have a capacity of one.
type hasher chan struct{}

// hash returns the hash of a password in the PHC string format.
func (h hasher) hash(ctx context.Context, password string, salt []byte) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, hashQueueTimeout)
	defer cancel()
	select {
	case h <- struct{}{}:
		defer func() { <-h }()
	case <-ctx.Done():
		return "", api.Errorf(api.CodeRateLimited, "try again", "too many logins at the moment")
	}
	key := argon2.IDKey([]byte(password), salt, hashPasses, hashKiB, 1, keyBytes)
	encode := base64.RawStdEncoding
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=1$%s$%s", argon2.Version, hashKiB, hashPasses,
		encode.EncodeToString(salt), encode.EncodeToString(key)), nil
}

// create returns the hash of a new password.
func (h hasher) create(ctx context.Context, password string) (string, error) {
	salt := make([]byte, saltBytes)
	_, _ = rand.Read(salt) // never fails
	return h.hash(ctx, password, salt)
}

// matches reports whether stored is the hash of a password. It does the same work if stored is empty, so that its
// duration does not show which users exist.
func (h hasher) matches(ctx context.Context, stored, password string) (bool, error) {
	salt := make([]byte, saltBytes)
	if parts := strings.Split(stored, "$"); len(parts) == 6 {
		salt, _ = base64.RawStdEncoding.DecodeString(parts[4]) // a damaged salt matches no password
	}
	computed, err := h.hash(ctx, password, salt)
	return err == nil && equal(computed, stored), err
}

// deviceKey returns a new secret that shows that a client has logged in with the current password before. It allows no
// guesses at the password, because the salt in the hash is secret.
func deviceKey(hash string) string {
	id := rand.Text()
	return id + "." + derive("device key "+id, hash)
}

// isDeviceKey reports whether deviceKey has returned key for the hash.
func isDeviceKey(key, hash string) bool {
	id, proof, _ := strings.Cut(key, ".")
	return equal(proof, derive("device key "+id, hash)) && hash != "" && len(id) == len(rand.Text())
}

// derive returns a value for one purpose that does not reveal the secret.
func derive(purpose, secret string) string {
	sum := sha256.Sum256([]byte(purpose + "\x00" + secret))
	return hex.EncodeToString(sum[:])
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
