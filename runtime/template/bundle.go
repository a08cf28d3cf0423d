//go:build linux

package template

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

// A bundle is a finished template as one host sends it to another: four bytes of length, the manifest, and the data of
// the files that the manifest lists. The digest of the manifest identifies the bundle. The receiver checks it first, so
// it writes no more than the importing host has declared.

const (
	manifestFile = "manifest.json"
	maxManifest  = 64 << 20 // bytes
)

// manifest describes the files of a template.
type manifest struct {
	Info    Info        `json:"info"` // without Bundle
	Image   bundledFile `json:"image"`
	Archive bundledFile `json:"archive"`
}

// bundledFile describes a sparse file.
type bundledFile struct {
	Size   int64           `json:"size"`
	Data   runtime.Extents `json:"data"`   // the rest is zero
	Digest string          `json:"digest"` // of the data
}

// each calls do for the files in the order of a bundle, until it fails.
func (m *manifest) each(templateDir string, do func(path string, f *bundledFile) error) error {
	if err := do(filepath.Join(templateDir, imageFile), &m.Image); err != nil {
		return err
	}
	return do(filepath.Join(templateDir, archiveFile), &m.Archive)
}

func formatDigest(h hash.Hash) string { return fmt.Sprintf("sha256:%x", h.Sum(nil)) }

func digestOfBytes(b []byte) string { return fmt.Sprintf("sha256:%x", sha256.Sum256(b)) }

// writeManifest describes the finished files in a template's directory, and returns the digest of its bundle.
func writeManifest(templateDir string, info Info) (string, error) {
	m := manifest{Info: info}
	if err := m.each(templateDir, describeFile); err != nil {
		return "", fmt.Errorf("failed to compute the digest of the image: %w", err)
	}
	data, err := json.Marshal(m)
	if err != nil {
		return "", err
	}
	return digestOfBytes(data), os.WriteFile(filepath.Join(templateDir, manifestFile), data, 0o600)
}

func describeFile(path string, d *bundledFile) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := loop.Lock(f); err != nil { // an unmount writes to the image
		return err
	}
	if d.Size, err = f.Seek(0, io.SeekEnd); err != nil {
		return err
	}
	if d.Data, err = blockcopy.DataExtents(f); err != nil {
		return err
	}
	sum := sha256.New()
	for _, e := range d.Data {
		if _, err := io.Copy(sum, io.NewSectionReader(f, e.Start, e.End-e.Start)); err != nil {
			return err
		}
	}
	d.Digest = formatDigest(sum)
	return nil
}

// OpenBundle opens the finished template for another host's FetchBundle. It returns ErrNoTemplate unless the store has
// the template as the bundle with that digest: two hosts that build the same archive get different bundles.
func (s *Store) OpenBundle(digest, bundle string) (io.ReadSeekCloser, error) {
	templateDir, err := s.templateDir(digest)
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(filepath.Join(templateDir, manifestFile))
	otherBundle := err == nil && digestOfBytes(data) != bundle
	if otherBundle || errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("bundle %s of template %s: %w", bundle, digest, runtime.ErrNoTemplate)
	}
	var m manifest
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	j := &joined{}
	if err == nil {
		head := append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
		j.add(bytes.NewReader(head), runtime.Extent{End: int64(len(head))})
		err = m.each(templateDir, j.addFile)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("template %s: %w", digest, err), j.Close())
	}
	return struct {
		io.ReadSeeker
		io.Closer
	}{io.NewSectionReader(j, 0, j.size), j}, nil
}

// FetchBundle stores the output of another host's OpenBundle. It returns ErrDigest for any other data. On error it
// leaves nothing behind. It does not read r if the template already exists.
func (s *Store) FetchBundle(ctx context.Context, digest, bundle string, r io.Reader) error {
	if s.Has(digest) {
		return nil
	}
	if err := s.receiveBundle(digest, bundle, contextReader{ctx, r}); err != nil {
		return fmt.Errorf("failed to fetch the image of template %s: %w", digest, err)
	}
	return nil
}

func (s *Store) receiveBundle(digest, bundle string, r io.Reader) (err error) {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return err
	}
	data, err := io.ReadAll(io.LimitReader(r, int64(min(length, maxManifest))))
	if err != nil {
		return err
	}
	var m manifest
	if digestOfBytes(data) != bundle || json.Unmarshal(data, &m) != nil || m.Info.Digest != digest {
		return fmt.Errorf("%w in %s", ErrDigest, manifestFile)
	}
	tmp, err := os.MkdirTemp(s.dir, tempPrefix)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	if err := m.each(tmp, func(path string, d *bundledFile) error { return receiveFile(r, path, d) }); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(tmp, manifestFile), data, 0o600); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(tmp, mountDir), 0o700); err != nil {
		return err
	}
	m.Info.Bundle = bundle
	return s.publish(tmp, m.Info)
}

func receiveFile(r io.Reader, path string, d *bundledFile) (err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	sum := sha256.New()
	buffer := make([]byte, 1<<20)
	for _, e := range d.Data {
		for at := e.Start; at < e.End; at += int64(len(buffer)) {
			b := buffer[:min(int64(len(buffer)), e.End-at)]
			if _, err := io.ReadFull(r, b); err != nil {
				return fmt.Errorf("failed to receive %s: %w", filepath.Base(path), err)
			}
			sum.Write(b)
			if _, err := f.WriteAt(b, at); err != nil {
				return err
			}
			// The disk writes while the rest arrives. Sync reports its errors.
			_ = unix.SyncFileRange(int(f.Fd()), at, int64(len(b)), unix.SYNC_FILE_RANGE_WRITE)
		}
	}
	if formatDigest(sum) != d.Digest {
		return fmt.Errorf("%w in %s", ErrDigest, filepath.Base(path))
	}
	if err := f.Truncate(d.Size); err != nil {
		return err
	}
	return f.Sync()
}

// joined reads parts of several files as one. It owns the files.
type joined struct {
	parts []*io.SectionReader
	ends  []int64 // of the parts, in the whole
	size  int64
	files []*os.File
}

func (j *joined) add(from io.ReaderAt, e runtime.Extent) {
	j.size += e.End - e.Start
	j.parts = append(j.parts, io.NewSectionReader(from, e.Start, e.End-e.Start))
	j.ends = append(j.ends, j.size)
}

func (j *joined) addFile(path string, d *bundledFile) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	j.files = append(j.files, f)
	for _, e := range d.Data {
		j.add(f, e)
	}
	return nil
}

// ReadAt implements io.ReaderAt for ranges within the size.
func (j *joined) ReadAt(p []byte, offset int64) (n int, err error) {
	for i, _ := slices.BinarySearch(j.ends, offset+1); n < len(p) && err == nil; i++ {
		var read int
		left := j.ends[i] - offset
		read, err = j.parts[i].ReadAt(p[n:][:min(int64(len(p)-n), left)], j.parts[i].Size()-left)
		n = n + read
		offset = offset + int64(read)
	}
	return n, err
}

// Close implements io.Closer.
func (j *joined) Close() (err error) {
	for _, f := range j.files {
		err = errors.Join(err, f.Close())
	}
	return err
}
