package access

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
)

func TestCopiesKeepACLsAndHoles(t *testing.T) {
	source := tartest.Tree(t)
	tartest.Shell(t, source, nil, "chmod g+s shared; mkfifo pipe; setfacl -m u:4242:w pipe")
	for name, archiver := range tartest.Archivers {
		t.Run(name, func(t *testing.T) {
			r, dir := newRoot(t)
			tartest.Shell(t, dir, nil, "mkdir in; setfacl -m d:u:100099:rwx in") // must not be inherited
			must(t, r.Unpack("/in", bytes.NewReader(tartest.Pack(t, archiver, source)), runtime.UnpackOptions{}))
			if acl := tartest.Shell(t, dir, nil, "getfacl -n in/secret"); !bytes.Contains(acl,
				[]byte("user:104242:rw-")) {
				t.Errorf("the ids are not in the container's range:\n%s", acl)
			}
			var archive bytes.Buffer
			must(t, r.Pack("/in", &archive))
			for _, extractor := range []string{"tar --acls", "bsdtar --acls"} {
				out := t.TempDir()
				tartest.Shell(t, out, archive.Bytes(), extractor+" -xpf -")
				tartest.Compare(t, source, filepath.Join(out, "in"))
			}
		})
	}
}

func TestACLNamesAreThoseOfTheContainer(t *testing.T) {
	r, dir := newRoot(t)
	source := t.TempDir()
	tartest.Shell(t, source, nil, "touch f; setfacl -m u:daemon:r f")
	archive := tartest.Pack(t, "tar --acls", source)
	if err := r.Unpack("/", bytes.NewReader(archive), runtime.UnpackOptions{}); err == nil {
		t.Error("an unknown name was accepted")
	}
	tartest.Shell(t, dir, nil, "test ! -e f; echo daemon:x:700:700::/: > etc/passwd")
	must(t, r.Unpack("/", bytes.NewReader(archive), runtime.UnpackOptions{}))
	if acl := string(tartest.Shell(t, dir, nil, "getfacl -n f")); !strings.Contains(acl, "user:100700:r--") {
		t.Errorf("the ACL is\n%s", acl)
	}
}

func TestEditKeepsACLs(t *testing.T) {
	r, dir := newRoot(t)
	before := tartest.Shell(t, dir, nil, `echo root:x:0:0::/root: > etc/passwd; echo 'root:*:1:0:9:7:::' > etc/shadow
		setfacl -m u:100007:r,g::-,o::- etc/shadow; getfacl -cn etc/shadow`)
	must(t, r.Edit(runtime.Edits{Passwords: map[string]string{"root": "hash"}}))
	if after := tartest.Shell(t, dir, nil, "getfacl -cn etc/shadow"); !bytes.Equal(before, after) {
		t.Errorf("the ACL was\n%sand is\n%s", before, after)
	}
}
