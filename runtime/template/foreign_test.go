//go:build linux

package template

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// foreign returns the path of an archive that make-archives.sh has made with Incus, LXD or distrobuilder.
func foreign(name string) string { return filepath.Join("testdata/foreign", name) }

// checkForeignTree checks the files that make-archives.sh puts into every archive.
func checkForeignTree(t *testing.T, tree string, hasACLs bool) {
	t.Helper()
	stat := func(name string) (st unix.Stat_t) {
		if err := unix.Lstat(filepath.Join(tree, name), &st); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return st
	}
	if a := stat("srv/a"); a.Uid != 33 || a.Gid != 34 || a.Ino != stat("srv/b").Ino {
		t.Errorf("srv/a has lost its owner or its hard link: %+v", a)
	}
	if holes := stat("srv/holes"); holes.Size != 8<<20+4 || holes.Blocks > 64 {
		t.Errorf("srv/holes has %d bytes in %d blocks", holes.Size, holes.Blocks)
	}
	attributes := map[string]string{"user.note": "srv/a", "security.capability": "usr/sbin/ping"}
	if hasACLs {
		attributes["system.posix_acl_access"], attributes["system.posix_acl_default"] = "srv/shared", "srv/shared"
	}
	for attribute, name := range attributes {
		if _, err := unix.Lgetxattr(filepath.Join(tree, name), attribute, nil); err != nil {
			t.Errorf("%s has lost %s: %v", name, attribute, err)
		}
	}
}

func TestImagesOfIncusAndLXC(t *testing.T) {
	needRoot(t)
	testenv.NeedPrograms(t, "sqfs2tar")
	for _, c := range []struct {
		source  string
		o       OpenOptions
		hasACLs bool
		note    string
	}{
		{"unified.tar.xz", OpenOptions{}, true, "/etc/motd"},
		{"rootfs.squashfs", OpenOptions{Metadata: foreign("incus.tar.xz")}, false, "/etc/motd"},
		{".", OpenOptions{}, false, "/etc/motd"},
		{"rootfs.tar.xz", OpenOptions{Metadata: foreign("meta.tar.xz")}, true, ""},
		{"incus-export.tar.gz", OpenOptions{FilesOnly: true}, true, ""},
	} {
		t.Run(c.source, func(t *testing.T) {
			var noted string
			c.o.Notef = func(_ string, args ...any) { noted = args[0].(string) }
			archive, err := OpenSource(t.Context(), foreign(c.source), c.o)
			if err != nil {
				t.Fatal(err)
			}
			defer archive.Close()
			s := open(t)
			info, err := s.Import(t.Context(), archive, ImportOptions{})
			if err != nil || !info.Systemd || noted != c.note {
				t.Fatalf("%+v, %v, with a note about %q", info, err, noted)
			}
			tree, err := s.Path(info.Digest)
			if err != nil {
				t.Fatal(err)
			}
			checkForeignTree(t, tree, c.hasACLs)
		})
	}
}

func TestForeignSourcesThatAreNoTemplates(t *testing.T) {
	testenv.NeedPrograms(t, "sqfs2tar")
	whole, err := os.ReadFile(foreign("rootfs.squashfs"))
	if err != nil {
		t.Fatal(err)
	}
	cut := filepath.Join(t.TempDir(), "cut.squashfs")
	if err := os.WriteFile(cut, whole[:600], 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ source, metadata, want string }{
		{foreign("incus.tar.xz"), "", "only the metadata"},
		{foreign("meta.tar.xz"), "", "only the metadata"},
		{foreign("incus.tar.xz"), foreign("rootfs.squashfs"), "name the metadata first"},
		{foreign("lxc-export.tar.gz"), "", "vzcluster import FILE"},
		{cut, "", "truncated or damaged"},
	} {
		archive, err := OpenSource(t.Context(), c.source, OpenOptions{Metadata: c.metadata})
		if err == nil {
			_, err = io.Copy(io.Discard, archive)
			archive.Close()
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.source, err, c.want)
		}
	}
}

// TestStoreRefusesDumps covers uploads that no client has looked into.
func TestStoreRefusesDumps(t *testing.T) {
	needRoot(t)
	export, err := os.ReadFile(foreign("incus-export.tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	for _, archive := range [][]byte{
		export, templatetest.Tiny(templatetest.File(ProxmoxConfig, "memory: 64\n")),
		templatetest.Tiny(templatetest.File(OpenVZConfig, "")),
	} {
		if _, err := open(t).Import(t.Context(), bytes.NewReader(archive), ImportOptions{}); !errors.Is(err, errDump) {
			t.Errorf("got %v", err)
		}
	}
}

func TestUnpackRoot(t *testing.T) {
	needRoot(t)
	for _, export := range []string{"incus-export.tar.gz", "lxc-export.tar.gz"} {
		archive := Subtree(t.Context(), foreign(export), IncusRoot, SkipVzdump)
		defer archive.Close()
		tree := t.TempDir()
		if info, err := UnpackRoot(t.Context(), archive, tree); err != nil || !info.Systemd {
			t.Fatalf("%s: %+v, %v", export, info, err)
		}
		checkForeignTree(t, tree, true)
		for name, want := range map[string]string{
			"srv/version": "new\n", "etc/machine-id": "0123456789abcdef0123456789abcdef\n",
			"etc/ssh/ssh_host_ed25519_key":    "key\n",
			originalsDir + "/etc/resolv.conf": "",
		} {
			if got, err := os.ReadFile(filepath.Join(tree, name)); err != nil || string(got) != want {
				t.Errorf("%s: %s has %q, %v", export, name, got, err)
			}
		}
	}
}

func TestUnpackRootForgetsAppliedNames(t *testing.T) {
	needRoot(t)
	const record = "etc/vzcluster/applied-hostname"
	archive := templatetest.Tiny(templatetest.Symlink("sbin/init", "/bin/sh"), templatetest.File(record, "shop\n"))
	tree := t.TempDir()
	if _, err := UnpackRoot(t.Context(), bytes.NewReader(archive), tree); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(filepath.Join(tree, record)); err == nil {
		t.Error("the first start would keep the old address in /etc/hosts")
	}
}

// TestWalkFindsEveryTruncation includes the cut after a file that ends with zeros, which looks like an end marker.
func TestWalkFindsEveryTruncation(t *testing.T) {
	whole := templatetest.Tiny(templatetest.File("zeros", string(make([]byte, 2048))), templatetest.File("last", "x"))
	for size := 256; size <= len(whole)-1024; size += 256 {
		if err := walk(bytes.NewReader(whole[:size]),
			func(string, *tar.Header, *tarfile.Reader) error { return nil }); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", size, len(whole))
		}
	}
}
