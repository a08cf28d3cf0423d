package backup

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/rootfs/access"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// changeTemplate changes the files of the template in each way that the overlay records differently.
const changeTemplate = `
	echo more >>opt/changed; rm -r opt/gone opt/deleted opt/replaced; mkdir opt/replaced; echo new >opt/replaced/new
	mv opt/moved opt/here
	mv lib/a lib/renamed; rm lib/renamed/gone; mkdir moved; mv lib/renamed/inner lib/b moved; mv moved/b lib/a
	echo more >>opt/a1
	echo more >>opt/b1; rm opt/b1
	echo 0123456789abcdef0123456789abcdef >etc/machine-id; echo 1 >run/pid`

// makeFiles creates one file of each kind in the directory $1.
const makeFiles = `
	mkdir $1; cd -P $1
	head -c 300000 /dev/urandom >random; : >empty; ln random linked; echo x >'odd [*] \name'; echo x >"$(printf 'a\377\nb')"
	head -c 1200000 /dev/zero >zeros; head -c 100 /dev/zero >few-zeros; truncate -s 3M only-hole; truncate -s 100 short-hole
	truncate -s 20M sparse; for i in 1 3 300 301 2000; do dd if=random of=sparse bs=4k count=1 seek=$i conv=notrunc status=none; done
	fallocate -l 1M preallocated; echo x >beyond-end; fallocate -n -l 64k beyond-end
	echo x >setuid; chown 1000:50 setuid; chmod 6751 setuid; mkdir -m 1777 sticky; echo x >unreadable; chmod 0 unreadable
	cp sparse capable; setcap cap_net_raw+ep capable; echo x >attributes; ln -s ../nowhere symlink; chown -h 7:7 symlink
	mkdir acl; echo x >acl/older; setfacl -m u:1000:rx,d:g:50:rwx acl; echo x >acl/newer; mkfifo fifo; ln fifo fifo2; ln -P symlink symlink2
	touch -d '1960-01-01 00:00:00.5' early; touch -d 2300-01-01 late; touch -a -d 2001-02-03 random`

// listInside prints what only the container sees unshifted, and the space that preallocated files take. That is
// rounded down to 64 KiB, because a fragmented file also has a block for its extents.
const listInside = `getfacl -Rn files/acl srv/data/files/acl | sort; getcap -n files/capable srv/data/files/capable
	for f in preallocated beyond-end zeros only-hole; do echo $f $(($(stat -c %b files/$f) / 128)); done`

func (c *container) populate() {
	c.sh(changeTemplate)
	for _, dir := range []string{"files", "srv/data/files"} {
		c.sh("set -- " + dir + makeFiles)
		for name, value := range map[string]string{"user.text": "text", "user.empty": "", "user.binary": "\x00\xff\n"} {
			must(c.t, unix.Setxattr(filepath.Join(c.root, dir, "attributes"), name, []byte(value), 0))
		}
		must(c.t, unix.Setxattr(filepath.Join(c.root, dir, "attributes"), "user.large",
			bytes.Repeat([]byte("x"), 6000), 0))
		for _, name := range []string{"user.\xff", "user.a=b"} {
			must(c.t, unix.Setxattr(filepath.Join(c.root, dir, "empty"), name, []byte("odd"), 0))
		}
	}
	for i := range 13 { // more than an entry of an archive holds for certain
		must(c.t, unix.Setxattr(filepath.Join(c.root, "lib"), fmt.Sprint("user.", i),
			bytes.Repeat([]byte{byte(i)}, 64<<10), 0))
	}
	// Only a mapped user may create files in the container.
	must(c.t, c.command("perl", "-MSocket", "-e",
		`socket(S, AF_UNIX, SOCK_STREAM, 0); bind(S, pack_sockaddr_un("files/socket")) or die`).Run())
	c.sh("ln files/socket files/socket2")
}

func TestRestoreIsExact(t *testing.T) {
	t.Parallel()
	c := newHost(t).newContainer()
	c.populate()
	// restic writes 512 KiB for each of these blocks, which is more than the disk's limit.
	c.sh("for i in $(seq 90); do dd if=files/random of=scattered bs=4k count=1 seek=$((i * 256)) status=none; done")
	c.sh("cat /dev/urandom >srv/data/filler 2>/dev/null || :")
	c.sh("mkdir -p dev; touch -d 2020-01-01 dev")
	target := c.newTarget()
	want, wantInside := c.view("/"), c.sh(listInside)
	c.sh("echo output >dev/kmsg; truncate -s 64M dev/kmsg; touch -d 2020-01-01 dev") // a backup omits the boot log
	id, _ := c.backUp(target)
	exported := c.export()

	for name, restore := range map[string]func(*container) error{
		"repository": func(to *container) error { return to.restoreFrom(stored{to.Repositories, target, id}) },
		"file":       func(to *container) error { return to.importFile(exported) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			restored := newHost(t).container(102, c.manifest)
			must(t, restore(restored))
			restored.mount()
			compare(t, want, restored.view("/"))
			if got := restored.sh(listInside); got != wantInside {
				t.Errorf("the container saw\n%s\nand now sees\n%s", wantInside, got)
			}
			if got := restored.sh(
				"ls run; echo again >>opt/a2; cat opt/private/a3; echo more >>opt/c1; cat opt/c2",
			); got != "amore\nagain\ncmore\n" {
				t.Errorf("/run and the hard links of the template show %q", got)
			}
			var st unix.Statfs_t
			if must(t, unix.Statfs(restored.root, &st)); int64(st.Bavail)*st.Bsize > restored.spec.Limits.Disk.Bytes {
				t.Errorf("the disk has %d free blocks, which exceeds its limit", st.Bavail)
			}
		})
	}
}

func TestSingleFiles(t *testing.T) {
	t.Parallel()
	c := newHost(t).newContainer()
	c.populate()
	target := c.newTarget()
	id, _ := c.backUp(target)
	other := newHost(t)
	download := func(t *testing.T, path string) (*bytes.Buffer, error) {
		var archive bytes.Buffer
		return &archive, other.Files(t.Context(), target, id, path, &archive)
	}

	// The directory mixes files of the template and the layer, and is reached through a link of the template.
	archive, err := download(t, "/short/")
	must(t, err)
	want := "opt/ opt/a1=amore\n opt/a2 opt/c1=c opt/c2 opt/changed=templatemore\n opt/here=template " +
		"opt/kept=template opt/private/ " +
		"opt/private/a3 opt/private/b2=bmore\n opt/private/b3 opt/replaced/ opt/replaced/new=new\n"
	if got := list(t, archive); got != want {
		t.Errorf("the archive has\n%q, want\n%q", got, want)
	}

	// The directory is in one that was renamed, and has a hard link to a changed file.
	archive, err = download(t, "/lib/renamed/private")
	if got := list(t, archive); err != nil || got != "private/ private/a5=amore\n" {
		t.Errorf("the archive has %q: %v", got, err)
	}

	// The directory is in the template, and the files are in a volume.
	archive, err = download(t, "/srv")
	must(t, err)
	before, beforeInside := c.view("/srv/data/files"), c.sh(listInside)
	c.sh("rm -r srv/data/files")
	root, err := access.Open(c.root, c.spec.UIDBase)
	must(t, err)
	defer root.Close()
	must(t, root.Unpack("/", archive, runtime.UnpackOptions{}))
	after := c.view("/srv/data/files")
	delete(before, "/srv/data/files/empty") // tar cannot name its attributes
	delete(after, "/srv/data/files/empty")
	compare(t, before, after)
	if got := c.sh(listInside); got != beforeInside {
		t.Errorf("the container saw\n%s\nand now sees\n%s", beforeInside, got)
	}

	if !testenv.Long() {
		return
	}
	for path, want := range map[string]string{
		"/opt/private/b2": "b2=bmore\n", "/opt/deleted/file": "", "/opt/replaced/old": "", "/opt/kept": "kept=template",
		`/files/odd [*] \name`: "odd [*] \\name=x\n", "/mnt/host": "",
	} {
		archive, err := download(t, path)
		if got := list(t, archive); got != want || errors.Is(err, cluster.ErrNotFound) != (want == "") {
			t.Errorf("%s: got %q and %v, want %q", path, got, err, want)
		}
	}
}

func TestSingleFilesBelowANewVolume(t *testing.T) {
	t.Parallel()
	c := newHost(t).newContainer()
	target := c.newTarget()
	expect := func(want string) {
		t.Helper()
		id, _ := c.backUp(target)
		var archive bytes.Buffer
		must(t, c.Files(t.Context(), target, id, "/srv/data", &archive))
		if got := list(t, &archive); got != want {
			t.Errorf("the archive has %q, want %q", got, want)
		}
	}
	must(t, unix.Unmount(filepath.Join(c.root, "srv/data"), 0))
	c.sh("echo covered >srv/data/file")
	expect("data/ data/file=covered\n")

	// A volume that was emptied after a start hides the originals.
	must(t, c.roots.Volumes().Seed(t.Context(), c.spec, c.root))
	must(t, os.Remove(filepath.Join(runtime.MountPoint(c.root, c.spec.Mounts[0]), "file")))
	expect("data/")
}

// list returns the names and contents of an archive's entries.
func list(t *testing.T, archive io.Reader) string {
	var all []string
	for r := tar.NewReader(archive); ; {
		h, err := r.Next()
		if err == io.EOF {
			return strings.Join(all, " ")
		}
		must(t, err)
		content, err := io.ReadAll(r)
		must(t, err)
		all = append(all, strings.TrimSuffix(h.Name+"="+string(content), "="))
	}
}

func TestTemplateIsStoredOnce(t *testing.T) {
	t.Parallel()
	testenv.NeedLong(t)
	h := newHost(t)
	c, target := h.newContainer(), h.newTarget()
	c.sh("head -c 2M /dev/urandom >data")
	first, _ := c.backUp(target)
	second, added := c.backUp(target)
	if added > 100<<10 {
		t.Errorf("a backup without changes added %d bytes", added)
	}
	elsewhere := newHost(t).newContainer()
	elsewhere.manifest.Backup.Container = 102
	third, added := elsewhere.backUp(target)
	if template := c.manifest.Template; added > template.Size/4 {
		t.Errorf("a container on another host added %d bytes, with a template of %d", added, template.Size)
	}
	must(t, h.Prune(t.Context(), target, []string{first, "000000000000", third}))
	must(t, h.Verify(t.Context(), target, true))
	if all, err := h.List(t.Context(), target); err != nil || len(all) != 1 || all[0].ID != second ||
		all[0].Name != "web" {
		t.Errorf("the list is %+v, %v; want only %s", all, err, second)
	}
	must(t, h.Prune(t.Context(), target, []string{second}))
	if left, _ := filepath.Glob(filepath.Join(target.URL, "data/*/*")); len(left) > 0 {
		t.Errorf("data remains without backups: %v", left)
	}
	target.Repository = strings.Repeat("0", 64)
	if _, err := h.List(t.Context(), target); err == nil || !strings.Contains(err.Error(), "same storage") {
		t.Errorf("another repository at the URL gives %v", err)
	}
}

// rewrite returns a valid backup file with changed or added entries. edit may change the header and the content.
func rewrite(
	t *testing.T, original []byte, edit func(h *tar.Header, content []byte) []byte, added ...*tar.Header,
) []byte {
	plain, err := decompress(bytes.NewReader(original))
	must(t, err)
	defer plain.Close()
	var out bytes.Buffer
	packed, err := zstd.NewWriter(&out)
	must(t, err)
	w := tar.NewWriter(packed)
	for r := tar.NewReader(plain); ; {
		h, err := r.Next()
		if err == io.EOF {
			break
		}
		must(t, err)
		content, err := io.ReadAll(r)
		if must(t, err); edit != nil {
			content = edit(h, content)
		}
		h.Size = int64(len(content))
		must(t, w.WriteHeader(h))
		_, err = w.Write(content)
		must(t, err)
	}
	for _, h := range added {
		must(t, w.WriteHeader(h))
	}
	must(t, errors.Join(w.Close(), packed.Close()))
	return out.Bytes()
}

func TestBadFilesAreRefused(t *testing.T) {
	t.Parallel()
	h, outside := newHost(t), t.TempDir()
	c := h.newContainer()
	c.sh("head -c 400k /dev/urandom >data; ln -s " + outside + " out")
	good := c.export()
	flipped := slices.Clone(good)
	flipped[len(good)*3/4] ^= 1
	replace := func(name, with string) func(*tar.Header, []byte) []byte {
		return func(h *tar.Header, content []byte) []byte {
			if h.Name == name {
				return []byte(with)
			}
			return content
		}
	}
	entry := func(name string) *tar.Header { return &tar.Header{Name: name, Typeflag: tar.TypeReg} }
	for name, tc := range map[string]struct {
		content []byte
		want    string
	}{
		"empty":                 {nil, "was not written by"},
		"text":                  {[]byte("some other file"), "was not written by"},
		"ends in the template":  {good[:len(good)/4], "truncated"},
		"ends in a file":        {good[:len(good)*3/4], "truncated"},
		"without its last byte": {good[:len(good)-1], "truncated"},
		"one bit changed":       {flipped, "damaged"},
		"another template":      {rewrite(t, good, replace(templateFile, string(templatetest.Tiny()))), "digest"},
		"too many extents": {
			rewrite(t, good, replace(tree.Details, `{"extents": [`+strings.Repeat("{},", 700_000)+`{}]}`)),
			"too many holes",
		},
		"large details": {
			rewrite(t, good, replace(tree.Details, strings.Repeat("{}\n", 14<<20))), "exceed the limit",
		},
		"a path out of a disk":  {rewrite(t, good, nil, entry("layer/../../file")), "not a file of the container"},
		"a path through a link": {rewrite(t, good, nil, entry("layer/upper/out/file")), "symbolic links"},
		"a detail through a link": {
			rewrite(t, good, replace(tree.Details, `{"path": "layer/upper/out/file", "attributes": {"mode": 49152}}`)),
			"symbolic links",
		},
	} {
		to := h.container(102, c.manifest)
		if err := to.importFile(tc.content); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, tc.want)
		}
		images, _ := filepath.Glob(filepath.Join(filepath.Dir(h.dir), "*/containers/102/*.img"))
		volumes, _ := filepath.Glob(filepath.Join(filepath.Dir(h.dir), "*/containers/volumes/data.102/*"))
		written, _ := filepath.Glob(outside + "/*")
		if left := slices.Concat(images, volumes, written); len(left) > 0 {
			t.Errorf("%s left %v", name, left)
		}
	}

	to := h.container(102, c.manifest)
	must(t, to.importFile(rewrite(t, good, nil,
		&tar.Header{Name: "layer/upper/disk", Typeflag: tar.TypeBlock, Devmajor: 7},
		&tar.Header{Name: "layer/work", Typeflag: tar.TypeSymlink, Linkname: outside},
		&tar.Header{Name: "volumes/data.101/seeding", Typeflag: tar.TypeSymlink, Linkname: outside + "/file"},
	)))
	to.mount()
	written, _ := filepath.Glob(outside + "/*")
	if _, err := os.Lstat(filepath.Join(to.root, "disk")); err == nil || len(written) > 0 {
		t.Errorf("the restore kept a device (%v), or wrote %v", err, written)
	}
}

func TestFailedExportIsNoValidFile(t *testing.T) {
	t.Parallel()
	c := newHost(t).newContainer()
	c.sh("head -c 1M /dev/urandom >data")
	taken := c.take(nil)
	taken.inventory.Paths = append(taken.inventory.Paths, "unreadable")
	var out bytes.Buffer
	if err := taken.export(t.Context(), &out, func(int64, int64) {}); err == nil {
		t.Error("the export succeeded")
	}
	must(t, taken.close())
	if err := c.container(102, c.manifest).importFile(out.Bytes()); err == nil ||
		!strings.Contains(err.Error(), "truncated") {
		t.Errorf("its import returned %v", err)
	}
}

// Without the compact form, restic would read these files for hours.
func TestHolesCostNoTime(t *testing.T) {
	t.Parallel()
	c := newHost(t).newContainer()
	c.sh(`head -c 9000 /dev/urandom >random; mkdir a b; truncate -s 1T only-hole
		for i in 1 5 1000 1003 90000 200000000; do dd if=random of=a/huge bs=4k seek=$i conv=notrunc status=none; done
		fallocate -o 1G -l 128k a/huge; fallocate -n -o 900G -l 64k a/huge; ln a/huge b/link; cp a/huge srv/data/tail
		truncate -s 1099511627777 srv/data/tail opt/a1; chmod 4755 a/huge; setcap cap_net_raw+ep a/huge`)
	target := c.newTarget()
	want := c.view("/")
	id, _ := c.backUp(target)
	if m, err := c.Manifest(t.Context(), target, id); err != nil || m.Version != compactVersion {
		t.Errorf("an earlier version would misread the backup: %+v, %v", m, err)
	}
	exported := c.export()
	fromRepository, fromFile := c.container(102, c.manifest), c.container(103, c.manifest)
	must(t, fromRepository.restoreFrom(stored{c.Repositories, target, id}))
	must(t, fromFile.importFile(exported))
	for _, restored := range []*container{fromRepository, fromFile} {
		restored.mount()
		compare(t, want, restored.view("/"))
	}

	var archive bytes.Buffer
	must(t, c.Files(t.Context(), target, id, "/b/link", &archive))
	root, err := access.Open(c.root, c.spec.UIDBase)
	must(t, err)
	defer root.Close()
	must(t, root.Unpack("/", &archive, runtime.UnpackOptions{}))
	if got, want := c.contents(c.root+"/link"), c.contents(c.root+"/a/huge"); got != want {
		t.Errorf("the second name alone has %s, want %s", got, want)
	}
}

func TestNoChangesAreReportedForTheTemplateOfAnImportedContainer(t *testing.T) {
	prepared := []string{"old", "new"}
	imported := cluster.ImportedTemplate(cluster.ImportedSystemd)
	if got := newChanges(&imported, prepared); len(got) > 0 {
		t.Errorf("an imported container gets %q", got)
	}
	if got := newChanges(&cluster.Template{Prepared: prepared[:1]}, prepared); !slices.Equal(got, prepared[1:]) {
		t.Errorf("another container gets %q", got)
	}
}
