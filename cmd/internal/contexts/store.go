// Package contexts stores the clusters that a user has logged in to, and chooses the one that a command talks to. A
// context is a name for a URL, an API token and a pinned CA.
//
// The one rule for callers: get credentials only from Store.Choose, which never pairs a token with another URL.
package contexts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// Local is the name of the built-in context: the socket of this host's agent.
const Local = "local"

// Context is a stored login.
type Context struct {
	URL   string `yaml:"url"`
	User  string `yaml:"user,omitempty"`  // only for display
	Token string `yaml:"token,omitempty"` // empty after a logout
	CA    string `yaml:"ca,omitempty"`    // PEM; empty if the system trusts the server

	Session bool   `yaml:"session,omitempty"`    // Token is a session, which a logout ends
	Device  string `yaml:"device_key,omitempty"` // see api.Session; it stays after a logout
}

// File is the content of the store.
type File struct {
	Current  string             `yaml:"current,omitempty"` // empty: Local
	Contexts map[string]Context `yaml:"contexts"`
}

// Get returns a stored context, or an error with api.CodeNotFound.
func (f File) Get(name string) (Context, error) {
	c, ok := f.Contexts[name]
	if !ok {
		return c, api.Errorf(api.CodeNotFound, "see 'vzcluster context ls'", "context %q not found", name)
	}
	return c, nil
}

// Store is the file of contexts that an environment names.
type Store struct {
	Getenv func(string) string
}

// Path returns the name of the file, or "" if the user has no home directory.
func (s Store) Path() string {
	const name = "contexts.yaml"
	if path := s.Getenv("VZCLUSTER_CONFIG"); path != "" {
		if info, err := os.Stat(path); err == nil && info.IsDir() {
			return filepath.Join(path, name)
		}
		return path
	}
	if dir := s.Getenv("XDG_CONFIG_HOME"); dir != "" {
		return filepath.Join(dir, "vzcluster", name)
	}
	if home := s.Getenv("HOME"); home != "" {
		return filepath.Join(home, ".config", "vzcluster", name)
	}
	return ""
}

// Load reads the file. A missing file is empty.
func (s Store) Load() (File, error) {
	var f File
	path := s.Path()
	// A process that has changed its user often keeps a HOME that it cannot enter.
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrPermission) &&
		!errors.Is(err, syscall.ENOTDIR) {
		text, err := os.ReadFile(path)
		if err != nil {
			return f, fmt.Errorf("failed to read the contexts: %w", err)
		}
		if err := yaml.UnmarshalWithOptions(text, &f, yaml.Strict()); err != nil {
			// The library's own message quotes the lines, which hold tokens.
			return f, api.Errorf(api.CodeFailed, "repair or delete the file", "invalid contexts in %s: %s", path,
				yaml.FormatError(err, false, false))
		}
	}
	if f.Contexts == nil {
		f.Contexts = map[string]Context{}
	}
	return f, nil
}

// Update changes the file atomically, and leaves it readable only by its owner. If change fails, nothing is written.
func (s Store) Update(change func(*File) error) error {
	path := s.Path()
	if path == "" {
		return api.Errorf(api.CodeUsage, "set VZCLUSTER_CONFIG to the name of a file",
			"cannot store contexts, because HOME is not set")
	}
	unlock, err := lockDir(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("failed to store the contexts: %w", err)
	}
	defer unlock()
	f, err := s.Load()
	if err != nil {
		return err
	}
	if err := change(&f); err != nil {
		return err
	}
	text, err := yaml.MarshalWithOptions(f, yaml.UseLiteralStyleIfMultiline(true))
	if err == nil {
		err = atomicfile.WriteFile(path, text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("failed to store the contexts: %w", err)
	}
	return nil
}

// lockDir creates and locks dir, so that concurrent logins keep each other's contexts. The file itself is replaced, and
// cannot hold a lock.
func lockDir(dir string) (unlock func(), err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	d, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	_ = syscall.Flock(int(d.Fd()), syscall.LOCK_EX) // NFS cannot lock a directory; the write is still atomic
	return func() { d.Close() }, nil
}
