// Package tartest builds a directory tree with ACLs and sparse files, packs it with real archivers, and compares copies
// with it. The one rule for callers: run programs through Shell, which stops the test if they are not installed.
package tartest

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Archivers are command lines that keep ACLs and holes, one for each way of encoding them.
var Archivers = map[string]string{
	"GNU tar, text ACLs, sparse 0.0":   "tar --acls --sparse --sparse-version=0.0",
	"GNU tar, binary ACLs, sparse 0.1": "tar --xattrs --sparse --sparse-version=0.1",
	"GNU tar, both ACLs, sparse 1.0":   "tar --acls --xattrs --sparse --sparse-version=1.0",
	"bsdtar":                           "bsdtar --format=pax --acls",
}

// Script creates the sample files in the current directory. Its ids have no names on the host. The files "plain" and
// "shared/older" have no ACL, and must not get one from a default ACL.
const Script = `
mkdir -p shared/sub
echo plain > plain; echo older > shared/older; echo secret > secret
chmod 644 plain shared/older
setfacl -m u:4242:rw,g:4343:r,g::-,o::- secret
setfacl -m g:4343:rwx -m d:g:4343:rwx,d:u:4242:r shared
echo newer > shared/newer
setfacl -m u:4242:rwx,m::r shared/newer
truncate -s 1T huge empty
for block in 0 2 100000 7000000; do
	yes $block | dd of=huge bs=128K seek=$block count=1 iflag=fullblock conv=notrunc status=none
done
long=shared/$(printf '%0120d' 7)
truncate -s 10M $long; printf end >> $long
`

// Tree creates the sample files in a new directory.
func Tree(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	Shell(t, dir, nil, Script)
	return dir
}

// Shell runs a script in dir and returns its standard output.
func Shell(t *testing.T, dir string, stdin []byte, script string) []byte {
	t.Helper()
	for _, program := range []string{"setfacl", "getfacl", "bsdtar"} {
		if strings.Contains(script, program) {
			testenv.NeedPrograms(t, program)
		}
	}

	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	cmd.Stdin = bytes.NewReader(stdin)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, &stderr)
	}
	return out
}

// Pack returns an archive of dir, made with one of the Archivers.
func Pack(t *testing.T, archiver, dir string) []byte {
	t.Helper()
	return Shell(t, dir, nil, archiver+" -cf - .")
}

// Compare checks that every file below want exists below got with the same mode, ACLs, size, data and holes.
func Compare(t *testing.T, want, got string) {
	t.Helper()
	err := filepath.WalkDir(want, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == want {
			return err
		}
		name := strings.TrimPrefix(path, want)
		if diff := cmp.Diff(describe(t, path), describe(t, got+name)); diff != "" {
			t.Errorf("%s differs (-want +got):\n%s", name, diff)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func describe(t *testing.T, path string) []string {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	facts := []string{info.Mode().String()}
	for _, name := range []string{"system.posix_acl_access", "system.posix_acl_default"} {
		value := make([]byte, 4096)
		if n, err := unix.Lgetxattr(path, name, value); err == nil {
			facts = append(facts, fmt.Sprintf("%s %x", name, value[:n]))
		}
	}
	if !info.Mode().IsRegular() {
		return facts
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	facts = append(facts, fmt.Sprint("size ", info.Size()))
	for end := int64(0); ; {
		start, err := f.Seek(end, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return facts
		}
		if err == nil {
			end, err = f.Seek(start, unix.SEEK_HOLE)
		}
		var data []byte
		if err == nil {
			data, err = io.ReadAll(io.NewSectionReader(f, start, min(end-start, 1<<20)))
		}
		if err != nil {
			t.Fatal(err)
		}
		facts = append(facts, fmt.Sprintf("data %d-%d %08x", start, end, crc32.ChecksumIEEE(data)))
	}
}
