package e2e

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

// busyboxTar returns the uncompressed archive of the busybox template.
func busyboxTar(t *testing.T) []byte {
	t.Helper()
	path, err := template.Build(t.Context(), "busybox", template.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := zstd.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	defer z.Close()
	b, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// unpackBusybox unpacks the busybox template into a directory, with a file that distinguishes it from other templates.
func unpackBusybox(t *testing.T, mark string) string {
	t.Helper()
	dir := t.TempDir()
	tar := exec.Command("tar", "-x", "-C", dir)
	tar.Stdin = bytes.NewReader(busyboxTar(t))
	if out, err := tar.CombinedOutput(); err != nil {
		t.Fatalf("tar: %v: %s", err, out)
	}
	if err := os.WriteFile(filepath.Join(dir, "etc/mark"), []byte(mark), 0o644); err != nil {
		t.Fatal(err)
	}
	return dir
}

func (k *kit) removeTemplateAfter(template string) {
	k.t.Cleanup(func() {
		_ = k.command(context.Background(), "host1", "template", "rm", template).Run() // the lab is removed anyway
	})
}

func TestTemplateIsFetchedFromAPeer(t *testing.T) {
	k := sharedLab(t)
	k.removeTemplateAfter("peer")
	source := unpackBusybox(t, "from a directory")
	if r := k.at("host2", nil, "template", "import", "peer", source); r.code != 0 {
		t.Fatal(r)
	}
	has := func() []string { return vzJSON[api.Template](k, "template", "show", "peer").Hosts }
	if got := has(); len(got) != 1 {
		t.Fatalf("after the import it is on %v", got)
	}
	to := k.otherHost(has()...)
	k.run("fetched", "peer", "--host", to)
	if got := k.inside("fetched", "cat /etc/mark"); got != "from a directory" {
		t.Errorf("the container has %q", got)
	}
	k.waitFor("the cluster knows of the copy", recoveryTimeout, func() error {
		if got := has(); !slices.Contains(got, to) {
			return fmt.Errorf("it is on %v", got)
		}
		return nil
	})
	k.mustFail(1, []string{"peer"}, "template", "rm", "peer") // in use

	// A new import under the same name affects only new containers.
	if err := os.WriteFile(filepath.Join(source, "etc/mark"), []byte("edited"), 0o644); err != nil {
		t.Fatal(err)
	}
	k.vz("template", "import", "peer", source)
	k.run("edited", "peer", "--host", to)
	k.vz("restart", "fetched")
	if r := k.at(to, nil, "doctor", "-o", "json"); strings.Contains(r.stdout, "files of a template") {
		t.Errorf("doctor reports edited template files although there are none: %v", r)
	}
	if got := k.inside("fetched", "cat /etc/mark") + ", " + k.inside("edited",
		"cat /etc/mark"); got != "from a directory, edited" {
		t.Errorf("the old and the new container have %q", got)
	}
}

// A host skips a peer whose image is damaged. It rebuilds the image only if no peer has an intact one.
func TestDamagedTemplateIsFetchedFromAnotherPeer(t *testing.T) {
	k := sharedLab(t)
	k.removeTemplateAfter("damaged")
	if r := k.at("host1", nil, "template", "import", "damaged", unpackBusybox(t, "intact")); r.code != 0 {
		t.Fatal(r)
	}
	digest := vzJSON[api.Template](k, "template", "show", "damaged").Digest
	dir := "/var/lib/vzcluster/templates/" + strings.TrimPrefix(digest, "sha256:")
	manifest := func(host string) string { out, _ := k.on(host, "cat "+dir+"/manifest.json"); return out }
	fetch := func(name, host string) {
		t.Helper()
		if k.run(name, "damaged", "--host", host); k.inside(name, "cat /etc/mark") != "intact" {
			t.Errorf("the container on %s has other files", host)
		}
	}
	damage := func(host string) { // ext4 does not use the first bytes
		if out, code := k.on(host, "printf x | dd of="+dir+"/rootfs.img conv=notrunc"); code != 0 {
			t.Fatal(out)
		}
	}
	fetch("second", "host2")
	damage("host1")
	fetch("third", "host3")
	first, _ := k.on("host3", "head -c1 "+dir+"/rootfs.img")
	if first == "x" || manifest("host3") != manifest("host1") {
		t.Error("host3 has not got the finished image from host2")
	}
	k.vz("destroy", "-y", "-f", "--now", "third")
	damage("host2")
	if out, code := k.on("host3", "rm "+dir+"/rootfs.img"); code != 0 {
		t.Fatal(out)
	}
	if fetch("rebuilt", "host3"); manifest("host3") == manifest("host1") {
		t.Error("host3 has accepted a damaged image")
	}
}

// TestTemplateChangesDuringCreate replaces a template and collects unused copies in a tight loop. Each new container
// must get one complete version.
func TestTemplateChangesDuringCreate(t *testing.T) {
	k := sharedLab(t)
	k.removeTemplateAfter("moving")
	sources := []string{unpackBusybox(t, "one"), unpackBusybox(t, "other")}
	for i, source := range sources {
		if err := os.WriteFile(filepath.Join(source, "bin/mark"), []byte([]string{"one", "other"}[i]),
			0o644); err != nil {
			t.Fatal(err)
		}
	}
	k.vz("template", "import", "moving", sources[0])
	ctx, stop := context.WithCancel(t.Context())
	changes, failed := 0, make(chan string, 1)
	go func() {
		defer close(failed)
		for ; ctx.Err() == nil; changes++ {
			for _, args := range [][]string{
				{"template", "import", "moving", sources[changes%2]}, {"template", "gc", "--older", "0s"},
			} {
				out, err := k.command(context.Background(), "host2", args...).CombinedOutput()
				if err != nil && !strings.Contains(string(out), "a template transfer is in progress") {
					failed <- fmt.Sprintf("%v: %v, %s", args, err, out)
					return
				}
			}
		}
	}()
	defer func() {
		stop()
		if output, ok := <-failed; ok {
			t.Error(output)
		}
		t.Logf("%d changes", changes)
	}()
	for i := range 6 {
		c := k.run(fmt.Sprint("moving", i), "moving", "--host", k.lab.Hosts()[i%3], "--ram", "16M", "--cpus", "0")
		if got := k.inside(c.Name, "cat /etc/mark /bin/mark"); got != "oneone" && got != "otherother" {
			t.Errorf("%s has %q", c.Name, got)
		}
	}
}

func TestImportOfEveryCompression(t *testing.T) {
	k := sharedLab(t)
	plain := busyboxTar(t)
	pack := func(name string, args ...string) []byte {
		cmd := exec.Command(name, args...)
		cmd.Stdin = bytes.NewReader(plain)
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return out
	}
	var zst bytes.Buffer
	z, err := zstd.NewWriter(&zst)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := z.Write(plain); err != nil {
		t.Fatal(err)
	}
	if err := z.Close(); err != nil {
		t.Fatal(err)
	}
	digests := map[string]bool{}
	for name, archive := range map[string][]byte{
		"tar": plain, "gz": pack("gzip", "-c"), "xz": pack("xz", "-1", "-c"), "zst": zst.Bytes(),
	} {
		k.removeTemplateAfter("of-" + name)
		if r := k.at("host1", bytes.NewReader(archive), "template", "import", "of-"+name, "-"); r.code != 0 {
			t.Errorf("%s: %v", name, r)
			continue
		}
		digests[vzJSON[api.Template](k, "template", "show", "of-"+name).Digest] = true
	}
	if len(digests) != 1 {
		t.Errorf("the same archive has the digests %v", digests)
	}
	k.run("of", "of-xz")
	k.inside("of", "test -x /bin/busybox")
}

// templateFiles lists the entries of a host's template directory, including incomplete ones.
func (k *kit) templateFiles(host string) []string {
	k.t.Helper()
	found, err := filepath.Glob(k.hostPath(host, "/var/lib/vzcluster/templates/*"))
	if err != nil {
		k.t.Fatal(err)
	}
	more, err := filepath.Glob(k.hostPath(host, "/var/lib/vzcluster/templates/.*"))
	if err != nil {
		k.t.Fatal(err)
	}
	return append(found, more...)
}

func TestBadArchivesAreRefused(t *testing.T) {
	k := sharedLab(t)
	k.ensureTemplate("busybox")
	bad := templatetest.Hostile()
	var gz bytes.Buffer
	w := gzip.NewWriter(&gz)
	if _, err := w.Write(busyboxTar(t)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	bad["truncated gzip"] = gz.Bytes()[:gz.Len()/2]
	templates, store := k.vz("template", "ls", "-o", "json"), map[string][]string{}
	// The archives aim at these paths. A host may have some of them already, because it shares this machine's root.
	existingTargets := func(host string) []string {
		return slices.DeleteFunc([]string{
			"/tmp/vzcluster-evil", "/etc/vzcluster-evil", "/tmp/outside", "/outside",
			"/var/lib/vzcluster/outside", "/var/lib/vzcluster/templates/outside",
		}, func(path string) bool { _, err := os.Lstat(k.hostPath(host, path)); return err != nil })
	}
	targets := map[string][]string{}
	for _, h := range k.lab.Hosts() {
		store[h], targets[h] = k.templateFiles(h), existingTargets(h)
	}
	for what, archive := range bad {
		t.Run(what, func(t *testing.T) {
			r := k.at("host1", bytes.NewReader(archive), "template", "import", "hostile", "-")
			if r.code == 0 || r.stdout != "" || !strings.Contains(r.stderr, "vzcluster: ") {
				t.Errorf("the archive was accepted: %v", r)
			}
		})
	}
	if got := k.vz("template", "ls", "-o", "json"); got != templates {
		t.Errorf("the templates were %s and are %s", templates, got)
	}
	for _, h := range k.lab.Hosts() {
		if got := k.templateFiles(h); !slices.Equal(got, store[h]) {
			t.Errorf("%s had %v and has %v", h, store[h], got)
		}
		if got := existingTargets(h); !slices.Equal(got, targets[h]) {
			t.Errorf("the archives wrote outside of the store on %s: it had %v and has %v", h, targets[h], got)
		}
	}
}

func TestTemplateShowListsPreparations(t *testing.T) {
	k := debianLab(t)
	k.ensureTemplate(debian)
	tm := vzJSON[api.Template](k, "template", "show", debian)
	if len(tm.Prepared) < 2 || !tm.Systemd {
		t.Errorf("it is shown as %+v", tm)
	}
	text := strings.Join(strings.Fields(k.vz("template", "show", debian)), " ") // the output is wrapped
	for _, p := range tm.Prepared {
		if !strings.Contains(text, p) {
			t.Errorf("%q is missing in %s", p, text)
		}
	}
}
