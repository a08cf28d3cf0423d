package backup

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"syscall"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// A backup file is a tar archive in a single zstd frame with a checksum, so that a reader notices a missing end and any
// other damage. The manifest comes first and the template second, so that it can be restored while it is read.

// export writes a backup file. After an error, what it has written lacks the end of the frame.
func (c *captured) export(ctx context.Context, w io.Writer, progress restic.Progress) error {
	out := &gate{to: w}
	packed, err := zstd.NewWriter(out, zstd.WithEncoderCRC(true), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(2<<20), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return err
	}
	var done int64
	buffered := bufio.NewWriterSize(packed, 256<<10)
	p := tree.Packer{
		To: tarfile.NewWriter(buffered), Emptied: c.inventory.Emptied, Omitted: c.inventory.Omitted,
		Packed: func(bytes int64) {
			done += bytes
			progress(done, max(done, c.inventory.Bytes))
		},
	}
	for i := 0; err == nil && i < len(c.inventory.Paths); i++ {
		err = p.Pack(ctx, c.dir, c.inventory.Paths[i])
	}
	if err == nil {
		err = errors.Join(p.To.Close(), buffered.Flush())
	}
	out.closed = err != nil
	if out.closed {
		_ = packed.Close()
		return err
	}
	return packed.Close()
}

// gate passes on writes until it is closed.
type gate struct {
	to     io.Writer
	closed bool
}

func (g *gate) Write(p []byte) (int, error) {
	if g.closed {
		return 0, io.ErrClosedPipe
	}
	return g.to.Write(p)
}

func decompress(r io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(template.AgentWindow))
}

// file is a backup file that is being read.
type file struct {
	repositories *Repositories
	plain        *zstd.Decoder
	entries      *tarfile.Reader
	disks        []disk
	// admit returns the limits for the import of the template; see templates.Cache.AdmitRestore.
	admit func(context.Context) (limits template.ImportOptions, done func(), err error)
}

// openFile starts to read a backup file. The caller must close its decoder.
func openFile(r io.Reader, rs *Repositories) (*file, error) {
	plain, err := decompress(r)
	if err != nil {
		return nil, err
	}
	unlimited := func(context.Context) (template.ImportOptions, func(), error) {
		return template.ImportOptions{}, func() {}, nil
	}
	return &file{repositories: rs, plain: plain, entries: tarfile.NewReader(plain), admit: unlimited}, nil
}

// ReadManifest reads and checks the manifest at the start of a backup file. It may read beyond it.
func ReadManifest(r io.Reader) (*cluster.Manifest, error) {
	f, err := openFile(r, nil)
	if err != nil {
		return nil, err
	}
	defer f.plain.Close()
	m, err := f.manifest(context.Background())
	if err != nil {
		return nil, err
	}
	return &m.Manifest, nil
}

var errNotABackup = cluster.Refuse(cluster.ErrInvalid,
	"the file was not written by 'vzcluster backup export', or its start is damaged; "+
		"for the archives of other systems, use 'vzcluster import'")

// damaged explains an error that the contents of a file have caused.
func damaged(err error) error {
	switch {
	case err == nil, runtime.IsDiskFull(err), errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, tarfile.ErrXattr):
		return cluster.Refuse(cluster.ErrInvalid, "%s", err)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return cluster.Refuse(cluster.ErrInvalid, "the backup file is truncated; copy or export it again")
	}
	return cluster.Refuse(cluster.ErrInvalid, "the backup file is damaged (%.300s); copy or export it again", err)
}

func (f *file) manifest(context.Context) (*manifest, error) {
	h, err := f.entries.Next()
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, damaged(err)
	}
	if err != nil || h.Name != manifestFile || h.Size > cluster.MaxManifest {
		return nil, errNotABackup
	}
	raw, err := f.entries.Bytes(h.Size)
	if err != nil {
		return nil, damaged(err)
	}
	m, err := parseManifest(raw)
	if err != nil {
		return nil, err
	}
	f.disks = m.Disks
	return m, m.check()
}

func (f *file) template(ctx context.Context, m *manifest) (prepared []string, err error) {
	h, err := f.entries.Next()
	if err != nil {
		return nil, damaged(err)
	}
	if h.Name != templateFile || h.Typeflag != tar.TypeReg {
		return nil, damaged(errors.New("it has no template"))
	}

	// The archive is read even if the host has the template, because knowing the digest of another project's template
	// must not give access to it.
	limits, done, err := f.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	const overhead = 1 << 20
	counted := cmp.Or(limits.MaxBytes, m.Template.Space())
	most := counted + counted/4 + overhead // hosts differ a little
	limits.Digest = m.Template.Digest
	limits.MaxBytes = min(most, template.DefaultMaxBytes)
	info, err := f.repositories.Templates.Import(ctx, f.entries.Data(), limits)
	switch {
	case errors.Is(err, template.ErrTooLarge):
		return nil, cluster.Refuse(cluster.ErrQuota, "the template in the backup file is larger than its manifest "+
			"or the disk quota allows (%s); free some of the quota, or export the container again", err)
	case errors.Is(err, template.ErrDigest):
		return nil, damaged(errors.New("its template does not have the digest that its manifest names"))
	case err != nil:
		return nil, damaged(err)
	case info.Size != m.Template.Size || info.Unpacked > most:
		return nil, errDamagedManifest
	}
	return info.Prepared, nil
}

func (*file) inflates() bool { return false }

func (f *file) extract(ctx context.Context, to tree.Tree, progress restic.Progress) error {
	var done, total int64
	var skipped []string
	for _, d := range f.disks {
		total += d.Bytes
		if !slices.Contains(to.Disks, d.Dir) {
			skipped = append(skipped, d.Dir+"/")
		}
	}
	u, err := to.NewUnpacker()
	if err != nil {
		return err
	}
	defer u.Close()
	for ctx.Err() == nil {
		h, err := f.entries.Next()
		if err == io.EOF {
			const padding = 1 << 20
			if _, err := io.CopyN(io.Discard, f.plain, padding); err != io.EOF { // the end has the checksum
				return damaged(errors.Join(err, errors.New("its end is invalid")))
			}
			return u.Finish()
		}
		if err != nil {
			return damaged(err)
		}
		done += f.entries.DataSize()
		if !slices.ContainsFunc(skipped, func(dir string) bool { return strings.HasPrefix(h.Name, dir) }) {
			if err := u.Unpack(h, f.entries); err != nil {
				// The path on the host is of no use to the sender.
				if cause, ok := errors.AsType[syscall.Errno](err); ok {
					err = fmt.Errorf("failed to write %.200q: %w", h.Name, cause)
				}
				return damaged(err)
			}
		}
		progress(done, max(done, total))
	}
	return ctx.Err()
}
