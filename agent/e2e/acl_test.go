package e2e

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/files/tarfile/tartest"
)

// checkCopy checks that a directory of a container has the same files, ACLs and holes as sample.
func (k *kit) checkCopy(name, dir, sample string) {
	k.t.Helper()
	out := filepath.Join(k.t.TempDir(), "out")
	k.vz("cp", name+":"+dir, out)
	k.t.Logf("comparing %s", dir)
	tartest.Compare(k.t, sample, out)
}

func TestTemplatesKeepACLsAndHoles(t *testing.T) {
	k := sharedLab(t)
	const name = "imported-acls"
	sample, root := tartest.Tree(t), t.TempDir()
	tartest.Shell(t, root, nil, "mkdir bin; cp /bin/busybox bin/sh; ln bin/sh bin/sleep; cp -a "+sample+" sample")
	k.vz("template", "import", name, root)
	t.Cleanup(func() { _ = k.command(context.Background(), "host1", "template", "rm", name).Run() })
	k.run(name, name, "--host", "host2") // host2 fetches the template from host1
	k.checkCopy(name, "/sample", sample)
}

func TestMigrationKeepsACLsAndHoles(t *testing.T) {
	k := debianLab(t)
	const name = "copied-acls"
	sample := tartest.Tree(t)
	k.runDebian(name)
	k.vz("cp", sample, name+":/srv/sample")
	k.inside(name, "mount -t tmpfs tmpfs /mnt && cp -a /srv/sample /mnt && cp -a /srv/sample /run")
	k.migrate(name)
	for _, dir := range []string{"/srv/sample", "/run/sample", "/mnt/sample"} {
		k.checkCopy(name, dir, sample)
	}
}
