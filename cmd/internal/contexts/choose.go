package contexts

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// Socket is the endpoint of this host's agent.
const Socket = "unix:///run/vzcluster/agent.sock"

// Choose returns a client of the named context, or else of the agent at endpoint, or else of the current context.
func (s Store) Choose(name, endpoint string) (*client.Client, error) {
	switch {
	case name == Local:
		return client.New(Socket, nil)
	case name == "" && endpoint != "" && !strings.HasPrefix(endpoint, "https://"):
		return client.New(endpoint, nil)
	case name == "" && endpoint != "":
		return s.chooseURL(endpoint)
	case name == "" && s.Getenv("VZCLUSTER_TOKEN") != "": // the command would run with the rights of another user
		return nil, api.Errorf(api.CodeUsage, "set VZCLUSTER_HOST to the URL of its cluster",
			"VZCLUSTER_TOKEN is set, but VZCLUSTER_HOST is not")
	}
	f, err := s.Load()
	if err != nil {
		return nil, err
	}
	if name == "" {
		if name = f.Current; name == "" {
			return client.New(Socket, nil)
		}
	}
	c, err := f.Get(name)
	if err != nil {
		return nil, err
	}
	return s.connect(name, c)
}

// chooseURL authenticates with the token of the environment, or else with the context that has this URL.
func (s Store) chooseURL(endpoint string) (*client.Client, error) {
	url, err := client.NormalizeURL(endpoint)
	if err != nil {
		return nil, err
	}
	token := s.Getenv("VZCLUSTER_TOKEN")
	if host := s.Getenv("VZCLUSTER_HOST"); host != "" {
		if its, _ := client.NormalizeURL(host); its != url {
			token = ""
		}
	}
	if token != "" && s.Getenv("VZCLUSTER_CA") != "" {
		ca, err := s.CAFromEnv()
		if err != nil {
			return nil, err
		}
		return client.NewRemote(client.Remote{URL: url, Token: token, CA: ca, UntrustedHint: envHint})
	}
	f, err := s.Load()
	if err != nil {
		return nil, err
	}
	names := f.WithURL(url)
	switch {
	case token != "":
		r := client.Remote{URL: url, Token: token, UntrustedHint: envHint}
		if len(names) > 0 {
			r.CA = []byte(f.Contexts[names[0]].CA)
		}
		return client.NewRemote(r)
	case len(names) == 0:
		return nil, api.Errorf(api.CodeDenied,
			fmt.Sprintf("run 'vzcluster login %s', or set VZCLUSTER_HOST and VZCLUSTER_TOKEN", url),
			"not logged in to %s", url)
	case len(names) > 1 && names[0] != f.Current:
		return nil, api.Errorf(api.CodeUsage, "choose one with --context", "the contexts %s all have the URL %s",
			strings.Join(names, ", "), url)
	}
	return s.connect(names[0], f.Contexts[names[0]])
}

const envHint = "set VZCLUSTER_CA to a file with the cluster's current CA, which 'vzcluster context ca' prints after " +
	"a login"

// CAFromEnv returns the PEM certificates that VZCLUSTER_CA holds or names, or nothing if it is not set.
func (s Store) CAFromEnv() ([]byte, error) {
	value := s.Getenv("VZCLUSTER_CA")
	if value == "" || strings.Contains(value, "-----BEGIN") {
		return []byte(value), nil
	}
	ca, err := os.ReadFile(value)
	if err != nil {
		return nil, api.Errorf(api.CodeUsage, "set it to a file with a PEM certificate",
			"cannot read VZCLUSTER_CA: %v", err)
	}
	return ca, nil
}

// WithURL returns the names of the contexts that have a URL, the current one first.
func (f File) WithURL(url string) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(f.Contexts)) {
		switch {
		case f.Contexts[name].URL != url:
		case name == f.Current:
			names = slices.Insert(names, 0, name)
		default:
			names = append(names, name)
		}
	}
	return names
}

func (s Store) connect(name string, c Context) (*client.Client, error) {
	login := fmt.Sprintf("vzcluster login %s --name %s", c.URL, name)
	if c.Token == "" {
		return nil, api.Errorf(api.CodeDenied, fmt.Sprintf("run '%s', or switch with 'vzcluster context use'", login),
			"not logged in to context %s", name)
	}
	return client.NewRemote(client.Remote{
		URL: c.URL, Token: c.Token, CA: []byte(c.CA),
		ReloadCA: func() []byte { // the user may log in again while a command runs
			if f, err := s.Load(); err == nil && f.Contexts[name].URL == c.URL {
				return []byte(f.Contexts[name].CA)
			}
			return nil
		},
		UntrustedHint: fmt.Sprintf("the cluster replaces its CA when it removes a host or an administrator rotates "+
			"it; ask an administrator for the fingerprint that 'vzcluster status' shows, and run '%s "+
			"--ca-fingerprint FINGERPRINT'", login),
	})
}
