// Package backup moves the data of backups: from a container's disks to a repository or a file, and back into the disks
// of a new container. The leader decides what to back up or restore, and where.
//
// A backup is a tree with the manifest, the archive of the template, and the files of the layer and the volumes; see
// package tree. A repository holds it as one restic snapshot, and stores equal data once. A backup file holds it as one
// compressed tar archive.
//
// The one rule for callers: whatever comes from a repository or a file is untrusted input.
package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// Repositories works on the repositories of targets from this host. It is safe for concurrent use.
type Repositories struct {
	Host string
	// Dir holds restic's cache, and the temporary copies of disks. It needs space like the containers' directory.
	Dir       string
	Restic    string // path of the program
	Runtime   worker.Runtime
	Templates templates.LocalStore

	downloads slots // of single files
	cleanOnce sync.Once
	cutOff    sync.Map // of time.Time, by target: when restic may last have left a lock there
	damaged   sync.Map // holds the IDs of the backups that cannot serve as a parent
}

// Tags of a snapshot.
const (
	ourTag         = "vzcluster"
	descriptionTag = "backup=" // followed by a cluster.Backup, so that a list needs no manifests
	formatTag      = "format=" // followed by the version of the manifest, so that a prune needs none either
)

// idLength is the number of hex digits of a snapshot's ID that make the ID of its backup.
const idLength = 12

func (rs *Repositories) repository(t *cluster.BackupTarget) restic.Repository {
	s := t.Secrets
	return restic.Repository{
		Program: rs.Restic, CacheDir: filepath.Join(rs.Dir, "cache"), URL: t.URL, Password: s.Password,
		AccessKey: s.AccessKey, SecretKey: s.SecretKey, Region: s.Region, CACert: s.CACert, SSHKey: s.SSHKey,
		KnownHosts: s.KnownHosts,
	}
}

// failedOn names the target and the host in an error of restic. It notes if restic could not remove its lock.
func (rs *Repositories) failedOn(t *cluster.BackupTarget, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, restic.ErrUnreachable) || errors.Is(err, context.Canceled) {
		rs.cutOff.Store(t.Name, time.Now())
	}
	return fmt.Errorf("backup target %s on %s: %w", t.Name, rs.Host, err)
}

// releaseLocks removes the locks that restic left on a target when it was killed or cut off. Other hosts cannot tell
// that they are stale until they expire, so it is repeated until then while the target cannot be reached.
func (rs *Repositories) releaseLocks(ctx context.Context, t *cluster.BackupTarget) {
	at, noted := rs.cutOff.Load(t.Name)
	if !noted {
		return
	}
	if time.Since(at.(time.Time)) > restic.LockExpiry ||
		!errors.Is(rs.repository(t).Unlock(ctx), restic.ErrUnreachable) {
		rs.cutOff.CompareAndDelete(t.Name, at)
	}
}

// Open returns the ID of the target's repository. If there is none, it creates one.
func (rs *Repositories) Open(ctx context.Context, t *cluster.BackupTarget) (id string, created bool, err error) {
	r := rs.repository(t)
	if id, err = r.ID(ctx); errors.Is(err, restic.ErrNoRepository) {
		id, err = r.Init(ctx)
		created = err == nil
	}
	return id, created, rs.failedOn(t, err)
}

// Probe checks that this host reaches the target's repository, and not another one at the same URL.
func (rs *Repositories) Probe(ctx context.Context, t *cluster.BackupTarget) error {
	id, err := rs.repository(t).ID(ctx)
	if err == nil && id != t.Repository {
		err = fmt.Errorf("it holds the repository %.8s instead of %.8s; every host must see the same storage there", id,
			t.Repository)
	}
	return rs.failedOn(t, err)
}

// read calls do, which must change nothing in the repository, and probes the target meanwhile.
func (rs *Repositories) read(ctx context.Context, t *cluster.BackupTarget, do func(restic.Repository) error) error {
	probed := make(chan error, 1)
	go func() { probed <- rs.Probe(ctx, t) }() // each run of restic takes half a second to derive the key
	err := do(rs.repository(t))
	if err := <-probed; err != nil {
		return err
	}
	return rs.failedOn(t, err)
}

// List returns the complete backups, oldest first.
func (rs *Repositories) List(ctx context.Context, t *cluster.BackupTarget) (all []cluster.Backup, err error) {
	snapshots, err := rs.snapshots(ctx, t)
	for _, s := range snapshots {
		if b, ok := description(s); ok && err == nil {
			all = append(all, b)
		}
	}
	slices.SortStableFunc(all, func(a, b cluster.Backup) int { return a.Time.Compare(b.Time) })
	return all, err
}

func (rs *Repositories) snapshots(ctx context.Context, t *cluster.BackupTarget) (all []restic.Snapshot, err error) {
	err = rs.read(ctx, t, func(r restic.Repository) (err error) {
		all, err = r.Snapshots(ctx, ourTag)
		return err
	})
	return all, err
}

// formatOf returns the format version of a snapshot, or 0 if no tag has it.
func formatOf(s restic.Snapshot) (version int) {
	for _, tag := range s.Tags {
		if text, found := strings.CutPrefix(tag, formatTag); found {
			version, _ = strconv.Atoi(text)
		}
	}
	return version
}

func description(s restic.Snapshot) (b cluster.Backup, ok bool) {
	for _, tag := range s.Tags {
		if text, found := strings.CutPrefix(tag, descriptionTag); found && s.Complete && len(s.ID) >= idLength {
			raw, err := base64.RawURLEncoding.DecodeString(text)
			ok = err == nil && json.Unmarshal(raw, &b) == nil
			b.ID = s.ID[:idLength]
		}
	}
	return b, ok
}

// store is the one place that writes a snapshot. It returns the ID of the backup, and the bytes that it added.
func (rs *Repositories) store(
	ctx context.Context, t *cluster.BackupTarget, version int, b cluster.Backup, s restic.Source,
	progress restic.Progress,
) (id string, added int64, err error) {
	raw, err := json.Marshal(b)
	if err != nil {
		return "", 0, err
	}
	s.Time = b.Time
	s.Host = rs.Host
	s.Tags = []string{
		ourTag, string(b.Kind), descriptionTag + base64.RawURLEncoding.EncodeToString(raw),
		formatTag + strconv.Itoa(version),
	}
	if b.Name != "" {
		s.Tags = append(s.Tags, "name="+b.Key()) // for people who use restic itself
	}
	snapshot, err := rs.repository(t).Backup(ctx, s, progress)
	if err != nil {
		return "", 0, rs.failedOn(t, err)
	}
	return snapshot.ID[:idLength], snapshot.Added, nil
}

// SaveManifest stores a backup that consists of its manifest alone, and returns its ID.
func (rs *Repositories) SaveManifest(
	ctx context.Context, t *cluster.BackupTarget, m *cluster.Manifest,
) (id string, err error) {
	dir, err := rs.newWorkDir()
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, rs.removeWorkDir(dir)) }()
	b := m.Backup
	if b.Bytes, err = (&manifest{Manifest: *m}).write(dir); err == nil {
		err = rs.Probe(ctx, t)
	}
	if err == nil {
		id, _, err = rs.store(ctx, t, m.Version, b, restic.Source{Dir: dir, Paths: []string{manifestFile}, Files: 1},
			nil)
	}
	return id, err
}

// Manifest reads the manifest of a backup. The caller must check it.
func (rs *Repositories) Manifest(ctx context.Context, t *cluster.BackupTarget, id string) (*cluster.Manifest, error) {
	m, err := rs.manifest(ctx, t, id)
	if err != nil {
		return nil, err
	}
	return &m.Manifest, nil
}

func (rs *Repositories) manifest(ctx context.Context, t *cluster.BackupTarget, id string) (*manifest, error) {
	if len(id) < idLength || strings.Trim(id, "0123456789abcdef") != "" { // restic gives other words a meaning
		return nil, cluster.Refuse(cluster.ErrInvalid,
			"%.80q is not the ID of a backup; 'vzcluster backup ls' shows the IDs", id)
	}
	const largest = 256 << 20 // that of a cluster grows with the number of its containers
	var raw bytes.Buffer
	err := rs.read(ctx, t, func(r restic.Repository) error {
		return r.Dump(ctx, id, manifestFile, &limitedWriter{&raw, largest})
	})
	if err != nil {
		return nil, err
	}
	return parseManifest(raw.Bytes())
}

type limitedWriter struct {
	to   io.Writer
	left int
}

func (w *limitedWriter) Write(p []byte) (int, error) {
	w.left -= len(p)
	if w.left < 0 {
		return 0, errors.New("the manifest is too large")
	}
	return w.to.Write(p)
}

// Prune deletes those of the backups that exist, and then all data that no backup needs. That includes templates.
// If one of them has a newer format, it deletes nothing and returns formatversion.ErrNewer.
func (rs *Repositories) Prune(ctx context.Context, t *cluster.BackupTarget, ids []string) error {
	all, err := rs.snapshots(ctx, t)
	if err != nil {
		return err
	}
	var existing []string
	for _, s := range all {
		if b, ok := description(s); ok && slices.Contains(ids, b.ID) {
			if err := formatversion.Backup.Check("backup "+b.ID, formatOf(s)); err != nil {
				return err
			}
			existing = append(existing, b.ID)
		}
	}
	r := rs.repository(t)
	if err = r.Forget(ctx, existing...); err == nil {
		err = r.Prune(ctx)
	}
	return rs.failedOn(t, err)
}

// Verify checks that the repository has all data of every backup. With readData it also reads and checks that data.
// An error about damage names the affected backups.
func (rs *Repositories) Verify(ctx context.Context, t *cluster.BackupTarget, readData bool) error {
	err := rs.read(ctx, t, func(r restic.Repository) error { return r.Verify(ctx, readData) })
	if damage, ok := errors.AsType[*restic.DamageError](err); ok {
		all, unlisted := rs.List(ctx, t)
		return fmt.Errorf("%w; %s", err, describeAffected(all, damage.Snapshots, damage.Partial || unlisted != nil))
	}
	return err
}

// describeAffected names the backups whose IDs have one of the prefixes, newest first. All is sorted by time.
func describeAffected(all []cluster.Backup, prefixes []string, partial bool) string {
	var names []string
	for _, b := range slices.Backward(all) {
		if slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(b.ID, prefix) }) {
			names = append(names, fmt.Sprintf("%.8s (%s)", b.ID, cmp.Or(b.Key(), "cluster")))
		}
	}
	const most = 100
	switch {
	case len(names) == 0:
		return "the damage could not be traced to particular backups"
	case len(names) > most:
		names = append(names[:most], fmt.Sprintf("and %d older ones", len(names)-most))
	}
	if partial {
		names = append(names, "and possibly others")
	}
	return "these backups may not be restorable: " + strings.Join(names, ", ")
}
