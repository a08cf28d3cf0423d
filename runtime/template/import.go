//go:build linux

package template

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
)

// ErrDigest means that an archive or a bundle does not have the expected digest.
var ErrDigest = errors.New("digest mismatch")

// Import unpacks and prepares a tar archive and stores it under its digest. It detects the compression.
// On error it leaves nothing behind. Importing an existing template changes nothing.
func (s *Store) Import(ctx context.Context, r io.Reader, o ImportOptions) (Info, error) {
	if info, err := s.Info(o.Digest); err == nil && s.Has(o.Digest) {
		return info, checkArchive(contextReader{ctx, r}, info)
	}
	o.isNew = o.Digest == ""
	info, err := s.importArchive(ctx, r, o.Digest, o)
	if err != nil {
		return Info{}, fmt.Errorf("failed to import template: %w", err)
	}
	return info, nil
}

// checkArchive returns ErrDigest unless r is the archive of a template. It writes nothing.
func checkArchive(r io.Reader, of Info) error {
	plain, closePlain, err := decompress(r, AgentWindow)
	if err != nil {
		return err
	}
	defer closePlain()
	sum := sha256.New()
	if _, err := io.Copy(sum, io.LimitReader(plain, of.Size+1)); err != nil {
		return err
	}
	if formatDigest(sum) != of.Digest {
		return ErrDigest
	}
	return nil
}

// Fetch imports an archive that must have the given digest, usually from another host's Archive. It returns ErrDigest
// for any other archive and leaves nothing behind. It does not read r if the template already exists.
func (s *Store) Fetch(ctx context.Context, digest string, r io.Reader) (Info, error) {
	if _, err := parseDigest(digest); err != nil {
		return Info{}, err
	}
	if info, err := s.Info(digest); err == nil && s.Has(digest) && s.CheckArchive(digest) == nil {
		return info, nil
	}
	info, err := s.importArchive(ctx, r, digest, ImportOptions{accepted: true})
	if err != nil {
		return Info{}, fmt.Errorf("failed to fetch template %s: %w", digest, err)
	}
	return info, nil
}

// importArchive unpacks into a temporary directory and publishes it on success. An empty want accepts any digest.
func (s *Store) importArchive(ctx context.Context, r io.Reader, want string, o ImportOptions) (info Info, err error) {
	o.MaxBytes = cmp.Or(o.MaxBytes, DefaultMaxBytes)
	o.MaxEntries = cmp.Or(o.MaxEntries, DefaultMaxEntries)
	o.disk = &diskUse{limit: cmp.Or(o.MaxDisk, math.MaxInt64), used: cmp.Or(o.Written, new(atomic.Int64))}
	tmp, err := os.MkdirTemp(s.dir, tempPrefix)
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	empty, err := os.Stat(tmp) // has the time of the file system's clock, which lags behind time.Now
	if err != nil {
		return info, err
	}
	large := &spool{dir: tmp}
	defer large.close()
	if info, err = copyArchive(ctx, r, tmp, o, large); err != nil {
		return info, err
	}
	if want != "" && info.Digest != want {
		return info, fmt.Errorf("%w: %s", ErrDigest, info.Digest)
	}
	if want == "" {
		if err := refuseForeign(filepath.Join(tmp, treeDir)); err != nil {
			return info, err
		}
	}
	if err := prepare(filepath.Join(tmp, treeDir), &info, o.Init); err != nil {
		return info, err
	}
	if err := resetNewTimes(ctx, filepath.Join(tmp, treeDir), empty.ModTime(), o.accepted); err != nil {
		return info, err
	}
	if err := pack(ctx, tmp, large); err != nil {
		return info, err
	}
	if info.Unpacked, err = blockcopy.OccupiedAtRest(filepath.Join(tmp, imageFile)); err != nil {
		return info, err
	}
	if info.Bundle, err = writeManifest(tmp, info); err != nil {
		return info, err
	}
	if err := s.publish(tmp, info); err != nil {
		return info, err
	}
	kept, err := s.Info(info.Digest) // it may be an earlier copy
	info.Bundle = kept.Bundle
	return info, err
}

// refuseForeign refuses an unpacked archive that is more than a root file system.
func refuseForeign(tree string) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	switch has := (preparer{Root: root}).exists; {
	case has(ProxmoxConfig), has(OpenVZConfig), has(IncusIndex) && !has("etc"):
		return errDump
	case has(imageMetadata) && !has("etc"):
		return errors.New(
			"it is an image of Incus or LXD, which only 'vzcluster template import NAME FILE' can convert",
		)
	}
	return nil
}

// copyArchive unpacks the archive into a directory and stores a compressed copy there, in one pass.
func copyArchive(ctx context.Context, r io.Reader, tmp string, o ImportOptions, large *spool) (info Info, err error) {
	plain, closePlain, err := decompress(contextReader{ctx, r}, AgentWindow)
	if err != nil {
		return info, err
	}
	defer closePlain()
	kept, err := os.OpenFile(filepath.Join(tmp, archiveFile), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return info, err
	}
	defer func() { err = errors.Join(err, kept.Close()) }()
	packed, err := zstd.NewWriter(io.MultiWriter(o.disk, kept), zstd.WithEncoderLevel(zstd.SpeedFastest))
	if err != nil {
		return info, err
	}
	defer func() { err = cmp.Or(err, packed.Close()) }()
	sum := sha256.New()
	tail := &tail{}
	seen := &limitReader{r: plain, left: o.MaxBytes}
	all := bufio.NewReaderSize(io.TeeReader(seen, io.MultiWriter(sum, packed, tail)), 256<<10)

	dropped, err := unpack(all, filepath.Join(tmp, treeDir), o, large)
	if err == nil {
		_, err = io.Copy(io.Discard, all) // the padding is part of the digest
	}
	switch {
	case ctx.Err() != nil:
		return info, ctx.Err()
	case errors.Is(err, io.ErrUnexpectedEOF), err == nil && !tail.zero():
		return info, fmt.Errorf("the archive is truncated after %d bytes; download or copy it again", seen.n)
	case err != nil:
		return info, err
	}
	info.Size = seen.n
	if !bytes.Equal(tail.last, versionMark()) && needsMark(filepath.Join(tmp, treeDir), o.Init) {
		if !o.isNew {
			return info, errUnmarked
		}
		if _, err := io.MultiWriter(sum, packed).Write(versionMark()); err != nil {
			return info, err
		}
		info.Size += markSize
	}
	info.Digest = formatDigest(sum)
	info.recordDropped(dropped)
	return info, nil
}

// tail keeps the last markSize bytes of a stream.
type tail struct{ last []byte }

func (t *tail) Write(p []byte) (int, error) {
	t.last = append(t.last, p[max(len(p)-markSize, 0):]...)
	t.last = t.last[max(len(t.last)-markSize, 0):]
	return len(p), nil
}

// zero reports whether the stream ends with a block of zeros, as every complete tar archive does. Otherwise an archive
// that was truncated between two files would look complete.
func (t *tail) zero() bool { return bytes.HasSuffix(t.last, make([]byte, 512)) }
