// Package restic stores directory trees in a restic repository: a directory, an SFTP server or an S3 bucket. It runs
// restic, follows its progress, bounds its retries, and turns its failures into errors that say what to do next.
//
// It knows nothing of containers. The one rule for callers: a repository is untrusted input, so restore only into a
// directory where symbolic links are not followed; see package tree.
package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Defaults of a Repository.
const (
	DefaultStallTimeout = time.Minute
	DefaultLockWait     = 5 * time.Minute
)

// Repository is a restic repository. Its methods may be called concurrently, also on several hosts. Their errors wrap
// one of this package's errors if the cause is known, and never contain a secret.
type Repository struct {
	Program  string // path of restic
	CacheDir string // for restic's cache and temporary files; it is created if needed

	URL      string // see Location
	Password string

	AccessKey, SecretKey, Region string // of an S3 bucket
	CACert                       string // PEM of the CA of an S3 server; empty: the host's CAs
	SSHKey, KnownHosts           string // contents of these files for SFTP; empty: those of the calling user

	StallTimeout time.Duration // how long a request may fail or stall; 0: DefaultStallTimeout
	LockWait     time.Duration // how long to wait for another operation's lock; 0: DefaultLockWait
}

// Progress receives the amount of work that is done and its total, which may still grow. It may be nil.
type Progress func(done, total int64)

// Location returns restic's name for the URL of a repository. It accepts an absolute path, file:///PATH,
// sftp:[USER@]HOST:PATH, sftp://[USER@]HOST[:PORT]/PATH, s3:[http[s]://]HOST/BUCKET[/PATH] and s3://HOST/BUCKET[/PATH].
func Location(address string) (string, error) {
	scheme, rest, _ := strings.Cut(address, ":")
	switch {
	case filepath.IsAbs(address):
		return address, nil
	case scheme == "file" && strings.HasPrefix(rest, "///"):
		return rest[2:], nil
	case scheme == "s3" && !strings.Contains(rest, "@"):
		return address, nil
	case scheme == "sftp" && strings.HasPrefix(rest, "//"):
		if u, err := url.Parse(address); err == nil && !strings.HasPrefix(u.Host, "-") {
			if _, has := u.User.Password(); !has {
				return address, nil
			}
		}
	case scheme == "sftp" && !strings.HasPrefix(rest, "-") && !strings.Contains(rest, "@-"): // ssh would read an option
		return address, nil
	}
	return "", errors.New("the URL of a backup target must be an absolute path, sftp:USER@HOST:PATH or " +
		"s3:https://HOST/BUCKET, without a password")
}

// Init creates the repository and returns its ID. It fails if there is one already.
func (r Repository) Init(ctx context.Context) (id string, err error) {
	var created struct{ ID string }
	err = r.decode(ctx, &created, "init", "--json")
	return created.ID, err
}

// ID opens the repository and returns the ID that it got from Init. It returns ErrNoRepository if there is none.
func (r Repository) ID(ctx context.Context) (string, error) {
	var config struct{ ID string }
	err := r.decode(ctx, &config, "cat", "config", "--no-lock")
	return config.ID, err
}

// Snapshot is a stored tree.
type Snapshot struct {
	ID    string // 64 hex digits
	Time  time.Time
	Tags  []string
	Bytes int64 // the sum of the sizes of its files
	Added int64 // bytes that it added to the repository
	// Complete is false if files are missing, or if Backup did not make the snapshot.
	Complete bool
}

// filesTag holds the number of regular files that a snapshot should have. restic also stores a snapshot after it failed
// to read files, and does not mark it. Deleting it afterwards can fail too, so the snapshot must tell by itself.
const filesTag = "files="

// summary is restic's account of a backup.
type summary struct {
	Files int64 `json:"total_files_processed"`
	Bytes int64 `json:"total_bytes_processed"`
	Added int64 `json:"data_added_packed"`
}

// Snapshots returns the snapshots that have a tag, oldest first.
func (r Repository) Snapshots(ctx context.Context, tag string) ([]Snapshot, error) {
	var listed []struct {
		ID      string
		Time    time.Time
		Tags    []string
		Summary summary
	}
	if err := r.decode(ctx, &listed, "snapshots", "--json", "--no-lock", "--tag="+tag); err != nil {
		return nil, err
	}
	all := make([]Snapshot, len(listed))
	for i, s := range listed {
		all[i] = Snapshot{
			ID: s.ID, Time: s.Time.UTC(), Tags: s.Tags, Bytes: s.Summary.Bytes, Added: s.Summary.Added,
			Complete: slices.Contains(s.Tags, fmt.Sprint(filesTag, s.Summary.Files)),
		}
	}
	slices.SortStableFunc(all, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return all, nil
}

// Source describes what Backup stores.
type Source struct {
	Dir     string   // absolute; it must not change during the backup
	Paths   []string // relative to Dir; they keep these names in the snapshot
	Emptied []string // directories, relative to Dir, that are stored without their contents
	Omitted []string // files, relative to Dir, that are not stored
	Files   int64    // the number of names of regular files that are to be stored
	// Parent is the ID of a snapshot, or empty. A file is not read if it has the same name, inode number, size, mtime
	// and ctime there.
	Parent string
	Time   time.Time // of the snapshot; it is rounded down to seconds
	Host   string
	Tags   []string // without commas; they appear in the list of processes
}

// Backup stores a snapshot, and reports progress in bytes. After an error there is no new complete snapshot.
func (r Repository) Backup(ctx context.Context, s Source, progress Progress) (Snapshot, error) {
	tags := append(slices.Clip(s.Tags), fmt.Sprint(filesTag, s.Files))
	at := s.Time.UTC().Truncate(time.Second)
	args := []string{
		"backup", "--json", "--with-atime", "--host=" + s.Host, "--tag=" + strings.Join(tags, ","),
		"--time=" + at.Format(time.DateTime),
	}
	if s.Parent == "" {
		args = append(args, "--force") // restic would choose a parent itself
	} else {
		args = append(args, "--parent="+s.Parent)
	}
	for _, dir := range s.Emptied {
		args = append(args, "--exclude="+literal(filepath.Join(s.Dir, dir))+"/*")
	}
	for _, file := range s.Omitted {
		args = append(args, "--exclude="+literal(filepath.Join(s.Dir, file)))
	}
	var result struct {
		summary
		ID string `json:"snapshot_id"`
	}
	err := r.locked(ctx, call{args: slices.Concat(args, []string{"--"}, s.Paths), dir: s.Dir, line: func(line []byte) {
		if !reportStatus(line, progress) {
			_ = json.Unmarshal(line, &result) // the count of files shows whether there was a summary
		}
	}})
	complete := result.ID != "" && result.Files == s.Files
	if err == nil && !complete {
		err = fmt.Errorf("%w: restic stored %d of %d files", ErrIncomplete, result.Files, s.Files)
	}
	if err != nil {
		r.discard(ctx, result.ID, err)
		return Snapshot{}, err
	}
	return Snapshot{ID: result.ID, Time: at, Tags: tags, Bytes: result.Bytes, Added: result.Added, Complete: true}, nil
}

// discard tries to delete what a failed backup has stored. On a full target that frees the space for other backups.
func (r Repository) discard(ctx context.Context, id string, cause error) {
	if id != "" {
		_ = r.run(ctx, call{args: []string{"forget", "--", id}})
	}
	if errors.Is(cause, ErrFull) {
		_ = r.run(ctx, call{args: []string{"prune", withoutRepacking}})
	}
}

// reportStatus reports whether a line is a status message of a backup or a restore, and passes it on.
func reportStatus(line []byte, progress Progress) bool {
	var status struct {
		Type     string `json:"message_type"`
		Total    int64  `json:"total_bytes"`
		Read     int64  `json:"bytes_done"`
		Restored int64  `json:"bytes_restored"`
	}
	if json.Unmarshal(line, &status) != nil || status.Type != "status" {
		return false
	}
	if done := status.Read + status.Restored; progress != nil {
		progress(done, max(done, status.Total))
	}
	return true
}

// literal returns the pattern that matches exactly one path.
func literal(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// Selection names the parts of a snapshot to restore, by their relative paths.
type Selection struct {
	Trees []string // with everything below them
	Nodes []string // without what is below them
}

// patterns relies on the rule that the last pattern that matches decides.
func (s Selection) patterns() (args []string) {
	for _, node := range slices.Compact(slices.Sorted(slices.Values(s.Nodes))) { // a directory precedes its entries
		args = append(args, "--include=/"+literal(node), "--include=!/"+literal(node)+"/*")
	}
	for _, tree := range s.Trees {
		args = append(args, "--include=/"+literal(tree))
	}
	return args
}

// Restore writes parts of a snapshot below dir, and reports progress in bytes. It skips selected paths that the
// snapshot lacks. Owners are restored by number. It returns unix.ENOSPC if dir is full.
func (r Repository) Restore(ctx context.Context, id, dir string, s Selection, progress Progress) error {
	return r.reading(ctx, call{
		args: slices.Concat([]string{"restore", "--json", "--sparse", "--target=" + dir}, s.patterns(),
			[]string{"--", id}),
		line: func(line []byte) { reportStatus(line, progress) },
	})
}

// Dump writes the contents of one file of a snapshot to w.
func (r Repository) Dump(ctx context.Context, id, name string, w io.Writer) error {
	return r.run(ctx, call{args: []string{"dump", "--no-lock", "--", id, "/" + name}, out: w})
}

// Forget deletes snapshots. Their data stays until Prune.
func (r Repository) Forget(ctx context.Context, ids ...string) error {
	if len(ids) == 0 {
		return nil
	}
	return r.locked(ctx, call{args: append([]string{"forget", "--"}, ids...)})
}

// withoutRepacking makes prune delete only the files of which nothing is in use. That needs almost no free space.
const withoutRepacking = "--max-repack-size=0"

// Prune deletes the data that no snapshot uses. No backup can run meanwhile.
func (r Repository) Prune(ctx context.Context) error {
	err := r.locked(ctx, call{args: []string{"prune"}})
	if errors.Is(err, ErrFull) {
		return r.locked(ctx, call{args: []string{"prune", withoutRepacking}})
	}
	return err
}

// decode runs restic and decodes its output.
func (r Repository) decode(ctx context.Context, into any, args ...string) error {
	var out bytes.Buffer
	if err := r.run(ctx, call{args: args, out: &out}); err != nil {
		return err
	}
	if err := json.Unmarshal(out.Bytes(), into); err != nil {
		return fmt.Errorf("failed to read the output of restic %s: %w", args[0], err)
	}
	return nil
}
