package main

import (
	"context"
	"errors"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/GehirnInc/crypt/sha512_crypt"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// insideFlags are about files inside, which only the container keeps.
func insideFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "password", Usage: "set a password, as `USER:PASSWORD`, or - to read such lines from standard input; only the hash is sent (repeatable)"},
		&cli.StringSliceFlag{Name: "ssh-key", Usage: "add the public keys in FILE to the user's authorized keys, as `USER:FILE` (repeatable)"},
		&cli.StringFlag{Name: "timezone", Usage: "set the time `ZONE`, for example Europe/Berlin"},
	}
}

// insideRequest reads them. Passwords are hashed here; any is false when there is nothing to do.
func (e *env) insideRequest(c *cli.Context) (r api.InsideRequest, any bool, err error) {
	r.TimeZone = c.String("timezone")
	if c.IsSet("timezone") && r.TimeZone == "" {
		return r, false, usagef(c, "--timezone must not be empty")
	}
	var lines []string
	for _, word := range c.StringSlice("password") {
		if word != "-" {
			lines = append(lines, word)
			continue
		}
		b, err := io.ReadAll(io.LimitReader(e.stdin, 1<<20))
		if err != nil {
			return r, false, usagef(c, "--password: failed to read standard input: %v", err)
		}
		lines = append(lines, strings.Split(strings.TrimSpace(string(b)), "\n")...)
	}
	for _, line := range lines {
		user, password, ok := strings.Cut(line, ":")
		if !ok || user == "" || password == "" {
			return r, false, usagef(c, "--password: invalid value; use USER:PASSWORD") // what was written is not repeated
		}
		hash, err := hashPassword(password)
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
			return r, false, usagef(c, "--ssh-key: invalid value %q; use USER:FILE", word)
		}
		keys, err := os.ReadFile(file)
		if err != nil {
			return r, false, usagef(c, "--ssh-key: %v", err)
		}
		if r.Keys == nil {
			r.Keys = map[string]string{}
		}
		r.Keys[user] += string(keys) + "\n"
	}
	return r, len(r.Passwords)+len(r.Keys) > 0 || r.TimeZone != "", nil
}

// furnish has containers created, and the files inside changed that the command line names; what is to be started begins after that.
// If a file cannot be changed, nothing is left of them.
func (e *env) furnish(ctx context.Context, c *cli.Context, cl *client.Client, r *api.CreateRequest, create func() ([]int, error)) error {
	inside, files, err := e.insideRequest(c)
	if err != nil {
		return err
	}
	start := r.Start
	r.Start = start && !files
	made, err := create()
	r.Start = start
	if err != nil || !files {
		return err
	}
	for _, id := range made {
		if err := cl.Inside(ctx, strconv.Itoa(id), inside); err != nil {
			return errors.Join(err, drop(ctx, cl, made))
		}
	}
	for _, id := range made {
		if !start {
			break
		}
		if _, err := cl.Action(ctx, strconv.Itoa(id), "start", api.ActionRequest{}); err != nil {
			return err
		}
	}
	return nil
}

// drop deletes containers that were made for nothing, also when nobody waits any more.
func drop(ctx context.Context, cl *client.Client, made []int) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	var failed []error
	for _, id := range made {
		_, err := cl.Action(ctx, strconv.Itoa(id), "destroy", api.ActionRequest{Force: true, Now: true})
		failed = append(failed, err)
	}
	return errors.Join(failed...)
}

// hashPassword makes of a password what /etc/shadow has.
func hashPassword(password string) (string, error) {
	return sha512_crypt.New().Generate([]byte(password), nil)
}
