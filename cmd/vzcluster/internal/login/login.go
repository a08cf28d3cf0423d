// Package login implements the commands that log in to clusters, switch between them, and manage the user's own
// account. Package contexts stores the logins.
//
// The one rule for callers: these commands never print a stored API token.
package login

import (
	"cmp"
	"context"
	"regexp"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/internal/contexts"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// Commands returns the commands of this package in the order of the help.
func Commands() []*cli.Command {
	return []*cli.Command{loginCommand(), logoutCommand(), contextCommand(), accountCommand(), uiCommand()}
}

func loginCommand() *cli.Command {
	return &cli.Command{
		Name: "login", Usage: "log in to a cluster and make it the current context", ArgsUsage: "URL",
		Description: `URL is https://ADDRESS:7443 of any host. Get the fingerprint of the cluster's CA from
an administrator. The command verifies the server first. With --user, it then reads the
password and the TOTP code from standard input. With --oidc, it prints an address for your
browser. Both give a session of 12 hours. Without either, it reads an API token from
standard input. An empty token keeps the one that the context has.`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "user", Usage: "log in with the password of the user `USER`"},
			&cli.BoolFlag{Name: "oidc", Usage: "log in through the cluster's OpenID Connect provider"},
			&cli.IntFlag{Name: "oidc-port", Value: 17443, Usage: "wait for the browser on `PORT` of 127.0.0.1"},
			&cli.StringFlag{
				Name:  "token",
				Usage: "use the API token `TOKEN`; other users of this machine can see it in the process list",
			},
			&cli.StringFlag{Name: "name", Usage: "store the login as `CONTEXT`", DefaultText: "the address in URL"},
			&cli.StringFlag{
				Name: "ca-fingerprint", Usage: "trust the CA with the SHA-256 `FINGERPRINT` instead of asking",
			},
		},
		Action: command.WithEnv(1, 1, login),
	}
}

func login(e *command.Env, c *cli.Context) error {
	methods := 0
	for _, given := range []bool{c.IsSet("user"), c.Bool("oidc"), c.IsSet("token")} {
		if given {
			methods++
		}
	}
	if methods > 1 {
		return command.Usagef(c, "use only one of --user, --oidc and --token")
	}
	url, err := client.NormalizeURL(c.Args().First())
	if err != nil {
		return err
	}
	name := cmp.Or(c.String("name"), strings.TrimSuffix(strings.TrimPrefix(url, "https://"), ":"+client.DefaultPort))
	if name == contexts.Local || !regexp.MustCompile(`^[\w\[][\w.:@\]-]*$`).MatchString(name) {
		return command.Usagef(c, "--name: invalid context name %q; use letters, digits, '.', '-' and '_', and not %q",
			name, contexts.Local)
	}
	store := e.Contexts()
	f, err := store.Load()
	if err != nil {
		return err
	}
	ca, err := trustServer(e, c, f, url)
	if err != nil {
		return err
	}
	next := contexts.Context{URL: url, CA: string(ca)}
	if old := f.Contexts[name]; old.URL == url {
		next.Token = old.Token
		next.Session = old.Session
		next.Device = old.Device
	}
	if c.IsSet("user") || c.Bool("oidc") {
		err = openSession(e, c, &next)
	} else {
		err = readToken(e, c, &next)
	}
	if err != nil {
		return err
	}
	if next.User, err = whoami(c.Context, client.Remote{URL: url, Token: next.Token, CA: ca}); err != nil {
		return err
	}
	err = store.Update(func(f *contexts.File) error {
		f.Current = name
		f.Contexts[name] = next
		return nil
	})
	if err != nil {
		return err
	}
	e.Progressf("logged in to %s as %s; the current context is %s", url, next.User, name)
	warnOverridden(e)
	return nil
}

// readToken puts the user's API token into next. An empty one keeps the token that next has.
func readToken(e *command.Env, c *cli.Context, next *contexts.Context) (err error) {
	token := c.String("token")
	if !c.IsSet("token") {
		if token, err = e.ReadSecret(c.Context, "API token"); err != nil {
			return err
		}
	}
	if token != "" {
		next.Token = token
		next.Session = false
	} else if next.Token == "" {
		return command.Usagef(c,
			"missing API token; pass it on standard input or with --token, or log in with --user or --oidc")
	}
	return nil
}

// openSession logs in with a password or through the identity provider, and puts the session into next.
func openSession(e *command.Env, c *cli.Context, next *contexts.Context) error {
	cl, err := client.NewRemote(client.Remote{URL: next.URL, CA: []byte(next.CA)})
	if err != nil {
		return err
	}
	defer cl.Close()
	var session api.Session
	if c.Bool("oidc") {
		session, err = withBrowser(c.Context, e, cl, c.Int("oidc-port"))
	} else {
		session, err = withPassword(c.Context, e, cl, c.String("user"), next.Device)
	}
	next.Token = session.Token
	next.Session = true
	next.Device = session.Device
	return err
}

// trustServer returns the CA to pin, or nothing if the system trusts the server.
func trustServer(e *command.Env, c *cli.Context, f contexts.File, url string) ([]byte, error) {
	server, err := client.Probe(c.Context, url)
	if err != nil {
		return nil, err
	}
	if c.IsSet("ca-fingerprint") {
		return server.CAWithFingerprint(c.String("ca-fingerprint"))
	}
	given, err := e.Contexts().CAFromEnv()
	if err != nil || server.SignedBy(given) {
		return given, err
	}
	pinned := false
	for _, name := range f.WithURL(url) {
		ca := []byte(f.Contexts[name].CA)
		if server.SignedBy(ca) {
			return ca, nil
		}
		pinned = pinned || len(ca) > 0
	}
	if server.SystemTrusts() {
		if pinned {
			e.Progressf("warning: %s no longer presents the pinned CA, but this machine trusts its certificate", url)
		}
		return nil, nil
	}
	ca, err := server.CA()
	if err != nil {
		return nil, err
	}
	if pinned {
		e.Progressf("warning: the CA of %s has changed since your last login; "+
			"either an administrator replaced it, or this is another server", url)
	}
	if !e.IsTerminal(e.Stdin) {
		return nil, api.Errorf(api.CodeUsage,
			"compare it with the one that 'vzcluster status' shows on a host, and pass it with --ca-fingerprint",
			"cannot ask without a terminal whether to trust %s, whose CA has the fingerprint %s", url,
			client.Fingerprint(ca))
	}
	return ca, e.Ask("The CA of %s has the fingerprint\n  %s\nIs this the fingerprint that your administrator gave "+
		"you?", url, client.Fingerprint(ca))
}

// whoami checks the token and returns the name of its user.
func whoami(ctx context.Context, r client.Remote) (string, error) {
	cl, err := client.NewRemote(r)
	if err != nil {
		return "", err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	me, err := cl.WhoAmI(ctx)
	return me.User, err
}

func warnOverridden(e *command.Env) {
	if host := e.Getenv("VZCLUSTER_HOST"); host != "" {
		e.Progressf("warning: commands use VZCLUSTER_HOST (%s) instead of the current context; "+
			"unset it, or pass --context", host)
	}
}
