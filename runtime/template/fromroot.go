//go:build linux

package template

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// identityFiles matches what belongs to one boot, and what a machine makes anew if it is missing. An import removes
// most of it too, but only from the image. The archive is kept as it is, and is part of every backup of a container
// that uses the template.
func identityFiles() []string {
	return []string{
		"dev/*", "proc/*", "run/*", "sys/*",
		"etc/machine-id", "var/lib/dbus/machine-id", "etc/ssh/ssh_host_*", "etc/dropbear/dropbear_*_host_key*",
		"var/lib/systemd/random-seed", "var/lib/urandom/random-seed",
	}
}

// machineState lists what an import removes, and a clone needs: the key of its encrypted credentials, and the record
// that cloud-init has run, with its user data.
func machineState() []string {
	return []string{
		"var/lib/systemd/credential.secret",
		"var/lib/cloud/data", "var/lib/cloud/instance", "var/lib/cloud/instances", "var/lib/cloud/seed",
	}
}

func matchesAny(patterns []string, e *fstree.Entry) bool {
	if e.Name == "var/lib/dbus/machine-id" && e.Type() == tar.TypeSymlink { // it points to the other one
		return false
	}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, e.Name) // the patterns are valid
		return matches
	})
}

// PackRoot writes the root of a container as an archive for Import, without the identity, the journal and the state of
// that machine. The files must not change meanwhile. Unlike TarDir, it needs little memory whatever the files are.
func PackRoot(ctx context.Context, root string, w io.Writer) error {
	others := []string{"var/log/journal/*", "etc/dropbear/dropbear_*_host_key"}
	return packWithout(ctx, root, w, slices.Concat(identityFiles(), machineState(), others))
}

// PackForClones is like PackRoot, but omits only the identity. It fails before it writes anything if an import would
// drop or change another file, or if the files take more than maxBytes.
func PackForClones(ctx context.Context, root string, w io.Writer, maxBytes int64) error {
	if err := checkImportKeeps(ctx, root, maxBytes); err != nil {
		return err
	}
	return packWithout(ctx, root, w, identityFiles())
}

// checkImportKeeps returns an error that names the first file which a template would not have as it is.
func checkImportKeeps(ctx context.Context, root string, maxBytes int64) error {
	top, err := fstree.Open(root+"/", ".")
	if err != nil {
		return err
	}
	defer top.Close()
	identity := identityFiles()
	removed := machineState()
	var policy tarfile.Policy
	var bytes int64
	in := fstree.Reader{Xattr: portable, LinkBytes: fstree.MaxLinkBytes}
	return in.Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		if matchesAny(identity, e) {
			return fstree.ErrOmit
		}
		if h.Typeflag != tar.TypeLink {
			bytes += e.Blocks * 512
		}
		file := path.Join("/", e.Name)
		policy.Admit(tarfile.Files, file, h)
		switch {
		case bytes > maxBytes:
			return fmt.Errorf("a template holds at most %d GiB", maxBytes>>30)
		case len(policy.Notes()) > 0:
			return fmt.Errorf("a template would lack the device or an extended attribute of %.200q", file)
		case slices.Contains(removed, e.Name):
			return fmt.Errorf("a template would lack %s", file)
		case h.ModTime.Before(epoch()):
			return fmt.Errorf("a template would change the time of %.200q", file)
		case e.Name == "etc/inittab" && startsGetty(root):
			return errors.New("a template would change /etc/inittab")
		}
		return nil
	})
}

func startsGetty(root string) bool {
	dir, err := os.OpenRoot(root)
	if err != nil {
		return true // unknown
	}
	defer dir.Close()
	inittab, _ := preparer{Root: dir}.readText("etc/inittab") // an import leaves alone what it cannot read
	return gettyEntry().Match(inittab)
}

func packWithout(ctx context.Context, root string, w io.Writer, omitted []string) error {
	top, err := fstree.Open(root+"/", ".")
	if err != nil {
		return fmt.Errorf("failed to pack the files: %w", err)
	}
	defer top.Close()
	out := tarfile.NewWriter(w)
	in := fstree.Reader{Xattr: portable, LinkBytes: fstree.MaxLinkBytes}
	err = in.Read(ctx, top, func(e *fstree.Entry, h *tar.Header) error {
		if matchesAny(omitted, e) {
			return fstree.ErrOmit
		}
		h.AccessTime = time.Time{}
		if e.Name != "." {
			h.Name = "./" + e.Name
		}
		return e.Pack(out, h)
	})
	if err == nil {
		err = out.Close()
	}
	if err != nil {
		return fmt.Errorf("failed to pack the files: %w", err)
	}
	return nil
}
