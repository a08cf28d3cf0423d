package session

import (
	"archive/tar"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	slash "path"
	"path/filepath"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// packTree writes a local file or directory as a tar archive. Entry names start with its base name.
func packTree(from string, w io.Writer) error {
	from, err := filepath.Abs(from)
	if err != nil {
		return err
	}
	tw := tarfile.NewWriter(w)
	err = filepath.WalkDir(from, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return packEntry(tw, filepath.Dir(from), p, d)
	})
	if err != nil {
		return err // no trailer, so the archive is recognizably incomplete
	}
	return tw.Close()
}

// packEntry writes one entry. It skips sockets. The host drops devices and reports them.
func packEntry(tw *tarfile.Writer, top, p string, d fs.DirEntry) error {
	info, err := d.Info()
	if err != nil {
		return err
	}
	link := ""
	if info.Mode()&fs.ModeSymlink != 0 {
		if link, err = os.Readlink(p); err != nil {
			return err
		}
	}
	if info.Mode()&fs.ModeSocket != 0 {
		return nil
	}
	h, err := tar.FileInfoHeader(info, link)
	if err != nil {
		return err
	}
	if h.Name, err = filepath.Rel(top, p); err != nil {
		return err
	}
	h.Uname, h.Gname, h.Format = "", "", tar.FormatPAX
	if err := tarfile.AddACLs(h, p); err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return tw.WriteHeader(h)
	}
	f, err := os.Open(p)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := tw.WriteFile(h, f); err != nil {
		return fmt.Errorf("%s: %w", p, err)
	}
	return nil
}

// unpackTree extracts an untrusted archive without writing outside root. A non-empty name replaces the first path
// element.
func unpackTree(root *os.Root, name string, archive io.Reader, owners bool) error {
	place := func(entry string) string {
		if entry = slash.Clean("/" + entry)[1:]; name == "" {
			return entry
		}
		_, rest, _ := strings.Cut(entry, "/")
		return slash.Join(name, rest)
	}
	tr := tarfile.NewReader(archive)
	for {
		h, err := tr.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return fmt.Errorf("failed to read the archive: %w", err)
		}
		entry := place(h.Name)
		if entry == "" {
			continue
		}
		if h.Typeflag == tar.TypeLink {
			h.Linkname = place(h.Linkname)
		}
		if err := unpackEntry(root, entry, h, tr); err != nil {
			return fmt.Errorf("failed to write %s: %w", entry, err)
		}
		if owners {
			if err := root.Lchown(entry, h.Uid, h.Gid); err != nil {
				return err
			}
		}
	}
}

func unpackEntry(root *os.Root, entry string, h *tar.Header, content *tarfile.Reader) error {
	if h.Typeflag == tar.TypeDir {
		if err := root.MkdirAll(entry, 0o755); err != nil {
			return err
		}
		dir, err := root.Open(entry)
		if err != nil {
			return err
		}
		defer dir.Close()
		return setPermissions(dir, h, 0o700) // keep it writable for its entries
	}
	if dir := slash.Dir(entry); dir != "." {
		if err := root.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	if h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeSymlink && h.Typeflag != tar.TypeLink {
		return nil // skip FIFOs and other special files
	}
	// Replace an existing file atomically.
	half := slash.Join(slash.Dir(entry), ".vzcluster-"+rand.Text())
	err := createEntry(root, half, h, content)
	if err == nil {
		err = root.Rename(half, entry)
	}
	if err != nil {
		_ = root.Remove(half) // it may not exist
	}
	return err
}

func createEntry(root *os.Root, name string, h *tar.Header, content *tarfile.Reader) error {
	switch h.Typeflag {
	case tar.TypeSymlink:
		return root.Symlink(h.Linkname, name)
	case tar.TypeLink:
		return root.Link(h.Linkname, name)
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(content.Extract(f), setPermissions(f, h, 0), f.Close(), root.Chtimes(name, h.ModTime, h.ModTime))
}

// setPermissions gives f the ACLs and the permission bits of an entry that an agent has packed, plus the bits in extra.
func setPermissions(f *os.File, h *tar.Header, extra fs.FileMode) error {
	acls, err := tarfile.HeaderACLs(h)
	if err != nil {
		return err
	}
	if err := acls.Apply(f, tarfile.IDs{}); err != nil {
		return err
	}
	return f.Chmod(fs.FileMode(h.Mode).Perm() | extra)
}
