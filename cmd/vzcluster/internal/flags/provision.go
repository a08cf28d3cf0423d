package flags

import (
	"io"
	"os"
	"strings"

	"github.com/GehirnInc/crypt/sha512_crypt"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Provision returns the flags that edit files in the container. The cluster does not store their values.
func Provision() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "password",
			Usage: "set a password, as `USER:PASSWORD`, or - to read such lines from standard input; " +
				"only the hash is sent (repeatable)",
		},
		&cli.StringSliceFlag{
			Name:  "ssh-key",
			Usage: "add the public keys in FILE to the user's authorized keys, as `USER:FILE` (repeatable)",
		},
		&cli.StringFlag{Name: "timezone", Usage: "set the time `ZONE`, for example Europe/Berlin"},
	}
}

// ProvisionRequest parses the Provision flags and hashes the passwords. any is false if nothing is requested.
func ProvisionRequest(e *command.Env, c *cli.Context) (r api.CustomizeRequest, any bool, err error) {
	r.TimeZone = c.String("timezone")
	if c.IsSet("timezone") && r.TimeZone == "" {
		return r, false, command.Usagef(c, "--timezone must not be empty")
	}
	var lines []string
	for _, word := range c.StringSlice("password") {
		if word != "-" {
			lines = append(lines, word)
			continue
		}
		b, err := io.ReadAll(io.LimitReader(e.Stdin, 1<<20))
		if err != nil {
			return r, false, command.Usagef(c, "--password: failed to read standard input: %v", err)
		}
		lines = append(lines, strings.Split(strings.TrimSpace(string(b)), "\n")...)
	}
	for _, line := range lines {
		user, password, ok := strings.Cut(line, ":")
		if !ok || user == "" || password == "" {
			// never echo the password
			return r, false, command.Usagef(c, "--password: invalid value; use USER:PASSWORD")
		}
		hash, err := HashPassword(password)
		if err != nil {
			return r, false, api.Errorf(api.CodeFailed, "", "failed to hash the password: %v", err)
		}
		if r.Passwords == nil {
			r.Passwords = map[string]string{}
		}
		r.Passwords[user] = hash
	}
	for _, word := range c.StringSlice("ssh-key") {
		user, file, ok := strings.Cut(word, ":")
		if !ok || user == "" || file == "" {
			return r, false, command.Usagef(c, "--ssh-key: invalid value %q; use USER:FILE", word)
		}
		keys, err := os.ReadFile(file)
		if err != nil {
			return r, false, command.Usagef(c, "--ssh-key: %v", err)
		}
		if r.Keys == nil {
			r.Keys = map[string]string{}
		}
		r.Keys[user] += string(keys) + "\n"
	}
	return r, len(r.Passwords)+len(r.Keys) > 0 || r.TimeZone != "", nil
}

// HashPassword returns a SHA-512 crypt hash for /etc/shadow.
func HashPassword(password string) (string, error) {
	return sha512_crypt.New().Generate([]byte(password), nil)
}
