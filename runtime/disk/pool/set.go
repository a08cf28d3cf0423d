package pool

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// The values of Definition.Kind.
const (
	KindDir  = "dir"
	KindLVM  = "lvm"
	KindCeph = "ceph"
)

// Definition says where a storage pool lies on this host.
type Definition struct {
	Name    string `json:"name"`
	ID      string `json:"id"`      // unique in the cluster
	Kind    string `json:"kind"`    // KindDir, KindLVM or KindCeph
	Source  string `json:"source"`  // the user's directory, VG[/THINPOOL], or the pool of Ceph
	Cluster string `json:"cluster"` // the ID of the cluster
	Host    string `json:"host"`    // the name of this host
	// Shared means that all hosts see the same disks. Pool.Clone then also takes those of other hosts, and Pool.List
	// names only those with this host's Prefix.
	Shared bool `json:"shared,omitempty"`
}

// Prefix begins the ID of each disk that this host creates. It is empty unless the pool is shared and has a Host.
func (d Definition) Prefix() string {
	if !d.Shared || d.Host == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(d.Cluster + "/" + d.Host))
	return hex.EncodeToString(sum[:6])
}

// TrialID is the ID of the disk with which this host proves the pool. That disk never holds data.
func (d Definition) TrialID() string { return d.Prefix() + "trial" }

// ErrAbsent reports that a host does not have the directory or the volume group of a Definition.
var ErrAbsent = errors.New("this host does not have it")

// Managed is a Pool that an administrator adds to a host and removes from it.
type Managed interface {
	Pool
	// SetUp marks the place of the pool as that of this pool and this host (idempotent). Until then the pool is
	// unavailable. It returns ErrAbsent if the place does not exist, and refuses one that has another mark.
	// A shared pool has one mark for all hosts, so only the first one calls SetUp, and only the last one TearDown.
	SetUp(ctx context.Context) error
	// TearDown removes the mark. It refuses a pool that has disks, and returns ErrUnavailable if it finds no mark.
	TearDown(ctx context.Context) error
}

// Kind returns the pool of a definition. It does no I/O.
type Kind func(Definition) Managed

// setFile, in the data directory, holds the definitions. With it a starting agent and doctor know the pools without the
// cluster's state.
const setFile = "storage-pools.json"

// Set holds the storage pools of a host, apart from runtime.LocalPool. It is safe for concurrent use. A nil Set has no
// pools, and cannot be changed.
//
// To add a pool, call SetUp once, when the administrator asks for it. Then pass it to Configure, together with the
// others. To remove it, call TearDown and leave it out of Configure.
type Set struct {
	dataDir string
	kinds   map[string]Kind

	changing sync.Mutex // held during Configure, so that readers do not wait for its write
	mu       sync.Mutex
	members  []member // replaced, never changed

	// Suspects has the names of the pools in which a disk could not be created, until a trial succeeds.
	Suspects sync.Map
}

type member struct {
	Definition
	pool Managed
}

// OpenSet returns the pools that were last configured for a data directory.
func OpenSet(dataDir string, kinds map[string]Kind) (*Set, error) {
	s := &Set{dataDir: dataDir, kinds: kinds}
	var definitions []Definition
	raw, err := os.ReadFile(filepath.Join(dataDir, setFile))
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(raw, &definitions)
	}
	if err == nil {
		s.members, err = s.build(definitions...)
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the storage pools from %s: %w; delete it, and the agent writes "+
			"it again", filepath.Join(dataDir, setFile), err)
	}
	return s, nil
}

// build keeps the pools that are configured already, because a pool may remember facts about its disks.
func (s *Set) build(definitions ...Definition) (members []member, err error) {
	known := s.current()
	for _, d := range definitions {
		if i := slices.IndexFunc(known, func(m member) bool { return m.Definition == d }); i >= 0 {
			members = append(members, known[i])
			continue
		}
		kind := s.kinds[d.Kind]
		if kind == nil {
			return nil, fmt.Errorf("the storage pool %s has the unknown kind %q", d.Name, d.Kind)
		}
		members = append(members, member{d, kind(d)})
	}
	return members, nil
}

func (s *Set) current() []member {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members
}

// Definitions returns what was last passed to Configure.
func (s *Set) Definitions() (definitions []Definition) {
	for _, m := range s.current() {
		definitions = append(definitions, m.Definition)
	}
	return definitions
}

// Configure replaces the pools, and touches none of them. It does nothing if the definitions are the same, in the same
// order. The pools are in use even if it fails to store them.
func (s *Set) Configure(definitions []Definition) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	if slices.Equal(definitions, s.Definitions()) {
		return nil
	}
	members, err := s.build(definitions...)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.members = members
	s.mu.Unlock()
	raw, err := json.Marshal(definitions)
	if err != nil {
		return err
	}
	return atomicfile.WriteFile(filepath.Join(s.dataDir, setFile), raw, 0o600)
}

// SetUp calls Managed.SetUp for a pool, which need not be configured. Call it only at an administrator's request: it
// cannot tell a directory from the empty mount point of a missing disk.
func (s *Set) SetUp(ctx context.Context, d Definition) error {
	members, err := s.build(d)
	if err != nil {
		return err
	}
	if d.Kind == KindDir && within(d.Source, s.dataDir) {
		return fmt.Errorf("%s lies in the data directory %s, which is the storage pool local; choose another "+
			"directory", d.Source, s.dataDir)
	}
	return members[0].pool.SetUp(ctx)
}

// within reports whether a path is a directory or lies below it, also through links and bind mounts.
func within(path, dir string) bool {
	top, err := os.Stat(dir)
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	for ; err == nil && path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil && os.SameFile(info, top) {
			return true
		}
	}
	return false
}

// Of returns the pool of a definition, which need not be configured.
func (s *Set) Of(d Definition) (Managed, error) {
	members, err := s.build(d)
	if err != nil {
		return nil, err
	}
	return members[0].pool, nil
}

// TearDown calls Managed.TearDown for a pool, which need not be configured.
func (s *Set) TearDown(ctx context.Context, d Definition) error {
	p, err := s.Of(d)
	if err != nil {
		return err
	}
	return p.TearDown(ctx)
}

// List calls Pool.List for a pool, which need not be configured.
func (s *Set) List(ctx context.Context, d Definition) (Listing, error) {
	p, err := s.Of(d)
	if err != nil {
		return Listing{}, err
	}
	return p.List(ctx)
}

// Shorten calls Chained.Shorten for the chains that some hosts have made. It does nothing for other kinds of pools.
func (s *Set) Shorten(ctx context.Context, name string, hosts []string) error {
	p, err := s.Get(name)
	chained, ok := Unwrap(p).(Chained)
	if !ok {
		return err
	}
	var prefixes []string
	d := s.Definition(name)
	for _, d.Host = range hosts {
		prefixes = append(prefixes, d.Prefix())
	}
	return chained.Shorten(ctx, prefixes...)
}

// Unwrap returns a pool without the wrapper that injects faults.
func Unwrap(p Pool) Pool {
	if wrapper, ok := p.(interface{ Unwrap() Pool }); ok {
		return wrapper.Unwrap()
	}
	return p
}

// Get returns a pool by its name, or ErrUnavailable if it is not configured.
func (s *Set) Get(name string) (Pool, error) {
	for _, m := range s.current() {
		if m.Name == name {
			return m.pool, nil
		}
	}
	return nil, Unavailable(name, "this host does not have it; 'vzcluster storage show "+name+"' lists its hosts")
}

// Definition returns the definition of a pool by its name, or the zero value.
func (s *Set) Definition(name string) Definition {
	for _, m := range s.current() {
		if m.Name == name {
			return m.Definition
		}
	}
	return Definition{}
}

// Find returns the disk for which Pool.Path returns path, or ErrUnavailable if no configured pool would.
func (s *Set) Find(path string) (Ref, error) {
	for _, m := range s.current() {
		prefix, suffix, _ := strings.Cut(m.pool.Path("*ID*"), "*ID*")
		rest, hasPrefix := strings.CutPrefix(path, prefix)
		id, hasSuffix := strings.CutSuffix(rest, suffix)
		if hasPrefix && hasSuffix && ValidID(id) {
			return Ref{Pool: m.Name, ID: id}, nil
		}
	}
	return Ref{}, Unavailable("of "+path, "this host has no such storage pool; see 'vzcluster storage ls'")
}

// ValidID reports whether a string has the form of a disk's ID.
func ValidID(id string) bool {
	return id != "" && len(id) <= 32 && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789") == ""
}
