//go:build linux

package template

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// rootWith returns a directory with files, each of which holds its name.
func rootWith(t *testing.T, names ...string) string {
	root := t.TempDir()
	for _, name := range names {
		must(t, os.MkdirAll(filepath.Join(root, path.Dir(name)), 0o755))
		must(t, os.WriteFile(filepath.Join(root, name), []byte(name), 0o600))
	}
	return root
}

func regularFiles(t *testing.T, archive io.Reader) (names []string) {
	must(t, walk(archive, func(name string, h *tar.Header, _ *tarfile.Reader) error {
		if h.Typeflag == tar.TypeReg {
			names = append(names, name)
		}
		return nil
	}))
	return names
}

// The archive reaches other hosts and backups, so it is not enough that an import removes the keys.
func TestPackedRootsLackTheIdentity(t *testing.T) {
	root := rootWith(t, "etc/machine-id", "etc/ssh/ssh_host_rsa_key", "etc/ssh/ssh_host_rsa_key.pub", "run/pid",
		"var/lib/systemd/random-seed", "etc/ssh/sshd_config", "etc/dropbear/dropbear_rsa_host_key",
		"var/log/journal/id/system.journal")
	var archive bytes.Buffer
	must(t, PackRoot(t.Context(), root, &archive))
	if got := regularFiles(t, &archive); !slices.Equal(got, []string{"etc/ssh/sshd_config"}) {
		t.Errorf("the archive of a template has %q", got)
	}

	archive.Reset()
	must(t, PackForClones(t.Context(), root, &archive, DefaultMaxBytes))
	want := []string{"etc/ssh/sshd_config", "var/log/journal/id/system.journal"}
	if got := regularFiles(t, &archive); !slices.Equal(got, want) {
		t.Errorf("the archive for clones has %q, want %q", got, want)
	}
}

func TestPackForClonesRefusesWhatAnImportChanges(t *testing.T) {
	needRoot(t)
	const maxBytes = 1 << 20
	write := func(content string) func(string) error {
		return func(file string) error { return os.WriteFile(file, []byte(content), 0o600) }
	}
	for _, c := range []struct {
		name   string
		change func(file string) error
		want   string // in the error; empty: none
	}{
		{"var/lib/cloud/data/instance-id", write("id"), "/var/lib/cloud/data"},
		{"var/lib/systemd/credential.secret", write("key"), "credential.secret"},
		{"etc/inittab", write("1:2:respawn:/sbin/getty tty1\n"), "/etc/inittab"},
		{"etc/inittab", write("#1:2:respawn:/sbin/getty tty1\n"), ""},
		{"large", write(strings.Repeat("x", 2*maxBytes)), "at most"},
		{"sparse", func(file string) error { return os.Truncate(file, 2*maxBytes) }, ""},
		{"old", func(file string) error { return os.Chtimes(file, time.Time{}, time.Unix(-5, 0)) }, "/old"},
		{"marked", func(file string) error { return unix.Setxattr(file, "trusted.a", []byte("b"), 0) }, "/marked"},
		{"srv/null", func(file string) error { return unix.Mknod(file+"0", unix.S_IFCHR, 0x103) }, "/srv/null0"},
		{"dev/null", func(file string) error { return unix.Mknod(file+"0", unix.S_IFCHR, 0x103) }, ""},
	} {
		root := rootWith(t, c.name)
		must(t, c.change(filepath.Join(root, c.name)))
		var archive bytes.Buffer
		err := PackForClones(t.Context(), root, &archive, maxBytes)
		refused := err != nil && strings.Contains(err.Error(), c.want) && archive.Len() == 0
		if c.want == "" && err != nil || c.want != "" && !refused {
			t.Errorf("%s: got %v after %d bytes, want %q", c.name, err, archive.Len(), c.want)
		}
	}
}
