//go:build linux

// Package template stores templates: the root file systems that containers start from, each identified by the digest of
// its archive. It unpacks archives, prepares the tree for live migration, passes finished templates to other
// hosts, and builds new archives.
//
// Archives are untrusted input: their size is limited, and they cannot write outside their own tree. Trees contain
// set-uid files owned by the host's root, so only root can enter the store's directory.
//
// The package owns everything below that directory and nothing that belongs to a container. The one rule for callers:
// all containers of a template share its tree, so never write to it.
package template

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// Parts of a template's directory.
const (
	treeDir     = "rootfs" // while it is unpacked; later a directory of the image
	imageFile   = "rootfs.img"
	mountDir    = "mnt" // where the image is mounted after its first use
	archiveFile = "archive.tar.zst"
	infoFile    = "info.json"
	tempPrefix  = ".new-" // prefix of directories that are incomplete or being removed
)

// Info describes a template.
type Info struct {
	Digest   string   `json:"digest"`             // "sha256:" and hex, of the uncompressed archive
	Size     int64    `json:"size"`               // bytes of the uncompressed archive
	Unpacked int64    `json:"unpacked"`           // bytes that its disk image takes
	Init     []string `json:"init"`               // command for PID 1
	Systemd  bool     `json:"systemd"`            // PID 1 is systemd
	Prepared []string `json:"prepared,omitempty"` // what was changed in the tree, one sentence each
	Image    Config   `json:"image,omitzero"`     // of an OCI image

	CloudInit bool `json:"cloud_init,omitempty"` // it runs cloud-init at boot

	Bundle string `json:"bundle,omitempty"` // digest of the finished template on this host; see OpenBundle

	Used time.Time `json:"-"` // time of the import or of the last Touch
}

// recordDropped adds the notes of a tarfile.Policy to Prepared.
func (i *Info) recordDropped(notes []string) {
	for _, note := range notes {
		i.Prepared = append(i.Prepared, strings.ToUpper(note[:1])+note[1:]+".")
	}
}

// Store implements runtime.Templates. It is safe for concurrent use; one process at a time may have a directory open.
type Store struct {
	dir string
	mu  sync.Mutex // guards mounts and the renames that add or remove a template

	checked sync.Map // by digest, the fs.FileInfo of the archive that CheckArchive has last found intact
}

var _ runtime.Templates = (*Store)(nil)

// Open opens the store in dir, creating it if necessary, and deletes the leftovers of interrupted imports.
func Open(dir string) (*Store, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to open the template store: %w", err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("failed to create the template store: %w", err)
	}
	if err := os.Chmod(dir, 0o700); err != nil { // a directory needs its x bit
		return nil, fmt.Errorf("failed to restrict access to the template store: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("failed to open the template store: %w", err)
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), tempPrefix) {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return nil, fmt.Errorf("failed to clean up after an interrupted import: %w", err)
			}
		}
		for _, name := range []string{infoFile, manifestFile} {
			_ = spare.Repair(filepath.Join(dir, e.Name(), name), json.Valid) // the other templates stay usable
		}
	}
	return &Store{dir: dir}, nil
}

// templateDir returns a template's directory, or ErrNoTemplate if the digest is malformed.
func (s *Store) templateDir(digest string) (string, error) {
	hex, err := parseDigest(digest)
	if err != nil {
		return "", err
	}
	return filepath.Join(s.dir, hex), nil
}

func parseDigest(digest string) (string, error) {
	hex, ok := strings.CutPrefix(digest, "sha256:")
	if !ok || len(hex) != 64 || strings.Trim(hex, "0123456789abcdef") != "" {
		return "", fmt.Errorf("%q is not a template digest (sha256: and 64 hex digits): %w", digest,
			runtime.ErrNoTemplate)
	}
	return hex, nil
}

// Has reports whether the store contains the template.
func (s *Store) Has(digest string) bool {
	templateDir, err := s.templateDir(digest)
	if err == nil {
		_, err = os.Lstat(filepath.Join(templateDir, imageFile))
	}
	return err == nil
}

// Path returns the read-only tree of a template, or ErrNoTemplate. The tree stays mounted until Remove or Close.
func (s *Store) Path(digest string) (string, error) {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.Has(digest) {
		return "", fmt.Errorf("template %s: %w", digest, runtime.ErrNoTemplate)
	}
	mounted, err := mountinfo.Mounted(filepath.Join(templateDir, mountDir))
	if err == nil && !mounted {
		err = mountImage(templateDir)
	}
	if err != nil {
		return "", fmt.Errorf("template %s: %w", digest, err)
	}
	return filepath.Join(templateDir, mountDir, treeDir), nil
}

// Close unmounts all templates. Running containers keep theirs.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	entries, err := os.ReadDir(s.dir)
	for _, e := range entries {
		err = errors.Join(err, loop.Unmount(filepath.Join(s.dir, e.Name(), mountDir)))
	}
	return err
}

// Archive opens a template's zstd-compressed archive, for another host to Fetch, and returns its size.
func (s *Store) Archive(digest string) (io.ReadCloser, int64, error) {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return nil, 0, err
	}
	f, err := os.Open(filepath.Join(templateDir, archiveFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, fmt.Errorf("template %s: %w", digest, runtime.ErrNoTemplate)
	} else if err != nil {
		return nil, 0, fmt.Errorf("template %s: %w", digest, err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(fmt.Errorf("template %s: %w", digest, err), f.Close())
	}
	return f, info.Size(), nil
}

// CheckArchive fails if the archive of a template is missing or damaged. Fetch and Import replace such an archive. It
// reads the file only the first time, and after a change.
func (s *Store) CheckArchive(digest string) error {
	info, err := s.Info(digest)
	if err != nil {
		return err
	}
	templateDir, _ := s.templateDir(digest) // Info has checked the digest
	f, err := os.Open(filepath.Join(templateDir, archiveFile))
	if err != nil {
		return err
	}
	defer f.Close()
	now, err := f.Stat()
	if err != nil {
		return err
	}
	known, _ := s.checked.Load(digest)
	if was, ok := known.(fs.FileInfo); ok && os.SameFile(was, now) && was.ModTime().Equal(now.ModTime()) {
		return nil
	}
	if err := checkArchive(f, info); err != nil {
		return fmt.Errorf("%s is damaged: %w", f.Name(), err)
	}
	s.checked.Store(digest, now)
	return nil
}

// Info describes a template, or returns ErrNoTemplate.
func (s *Store) Info(digest string) (Info, error) {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return Info{}, err
	}
	var info Info
	data, err := os.ReadFile(filepath.Join(templateDir, infoFile))
	if errors.Is(err, fs.ErrNotExist) {
		return info, fmt.Errorf("template %s: %w", digest, runtime.ErrNoTemplate)
	}
	if err == nil {
		err = json.Unmarshal(data, &info)
	}
	if st, serr := os.Stat(filepath.Join(templateDir, infoFile)); serr == nil {
		info.Used = st.ModTime()
	}
	if err != nil {
		return info, fmt.Errorf("template %s: %w", digest, err)
	}
	return info, nil
}

// Touch records that a template was used now.
func (s *Store) Touch(digest string) error {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return err
	}
	if err := os.Chtimes(filepath.Join(templateDir, infoFile), time.Time{}, time.Now()); err != nil {
		return fmt.Errorf("template %s: %w", digest, err)
	}
	return nil
}

// List describes all templates, ordered by digest.
func (s *Store) List() ([]Info, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, fmt.Errorf("failed to list templates: %w", err)
	}
	var all []Info
	for _, e := range entries {
		info, err := s.Info("sha256:" + e.Name())
		switch {
		case err == nil:
			all = append(all, info)
		case !errors.Is(err, runtime.ErrNoTemplate):
			return nil, err
		}
	}
	slices.SortFunc(all, func(a, b Info) int { return cmp.Compare(a.Digest, b.Digest) })
	return all, nil
}

// Remove deletes a template. It is idempotent. The caller must ensure that no container uses the template.
func (s *Store) Remove(digest string) error {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return err
	}
	gone := filepath.Join(s.dir, tempPrefix+rand.Text()) // a full disk has no space for a new directory
	s.mu.Lock()
	if err = loop.Unmount(filepath.Join(templateDir, mountDir)); err == nil {
		err = os.Rename(templateDir, gone)
	}
	s.mu.Unlock()
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err := errors.Join(err, os.RemoveAll(gone)); err != nil {
		return fmt.Errorf("failed to remove template %s: %w", digest, err)
	}
	return nil
}

// publish atomically renames a complete template to its digest, safely against power failure. It keeps an existing
// template.
func (s *Store) publish(tmp string, info Info) error {
	templateDir, err := s.templateDir(info.Digest)
	if err != nil {
		return err
	}
	data, err := json.MarshalIndent(info, "", "\t")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(tmp, infoFile), data, 0o600); err != nil {
		return err
	}
	spare.Keep(filepath.Join(tmp, infoFile))
	spare.Keep(filepath.Join(tmp, manifestFile))
	if err := atomicfile.SyncFS(tmp); err != nil {
		return err
	}
	lacksArchive := s.CheckArchive(info.Digest) != nil
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Has(info.Digest) && lacksArchive {
		return os.Rename(filepath.Join(tmp, archiveFile), filepath.Join(templateDir, archiveFile))
	}
	if s.Has(info.Digest) {
		return nil
	}
	// A template that has lost its image is replaced.
	if err := loop.Unmount(filepath.Join(templateDir, mountDir)); err != nil {
		return err
	}
	if err := os.RemoveAll(templateDir); err != nil {
		return err
	}
	return os.Rename(tmp, templateDir)
}
