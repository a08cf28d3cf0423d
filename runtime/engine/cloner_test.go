package engine

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestFindAliases(t *testing.T) {
	root := t.TempDir()
	testenv.Must(t, os.Symlink("usr/lib", filepath.Join(root, "lib")))
	for link, target := range map[string]string{
		"etc/systemd/system/sshd.service":      "/lib/systemd/system/ssh.service",
		"etc/systemd/system/bind9.service":     "/lib/systemd/system/named.service",
		"usr/lib/systemd/system/mysql.service": "mariadb.service",
	} {
		link = filepath.Join(root, link)
		testenv.Must(t, errors.Join(os.MkdirAll(filepath.Dir(link), 0o755), os.Symlink(target, link)))
	}
	got := findAliases(root, []string{"ssh.service", "mariadb.service"})
	want := map[string]string{"sshd.service": "ssh.service", "mysql.service": "mariadb.service"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
