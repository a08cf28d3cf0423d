package importer

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
)

func TestServerKeepsItsNameAndMissingDisksAreListed(t *testing.T) {
	const fstab = "UUID=1 / ext4 defaults\nUUID=2 /boot/efi vfat defaults\n/dev/vg/swap none swap sw\n" +
		"/dev/md0 /srv xfs defaults\n/dev/md1 /home xfs defaults\n/dev/sr0 /media/cdrom udf noauto\n"
	file := filepath.Join(t.TempDir(), "server.tar")
	archive := templatetest.Tiny(templatetest.Symlink("./sbin/init", "/lib/systemd/systemd"),
		templatetest.File("./etc/fstab", fstab), templatetest.File("./etc/hostname", "shop.example.org\n"),
		templatetest.Dir("./srv/"), templatetest.File("./home/note", "x"))
	if err := os.WriteFile(file, archive, 0o600); err != nil {
		t.Fatal(err)
	}
	a := newAgent(t)
	r := a.Run("import", file)
	if r.Code != 0 || strings.Count(r.Stderr, notMapped) != 1 || !strings.Contains(r.Stderr, notMapped+"/srv (") {
		t.Fatalf("want one note, about /srv: %+v", r)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.created.Name != "shop" || a.created.Hostname != "shop.example.org" {
		t.Errorf("it is named %q and %q", a.created.Name, a.created.Hostname)
	}
}

func TestServerImportNamesWhatNoLongerStarts(t *testing.T) {
	file := filepath.Join(t.TempDir(), "server.tar")
	archive := templatetest.Tiny(templatetest.Symlink("./sbin/init", "/lib/systemd/systemd"),
		templatetest.File("./etc/fstab", "UUID=1 / ext4 defaults\n"),
		templatetest.File("./etc/network/interfaces", "iface lo inet loopback\n up still-runs\n"+
			"iface eth0 inet dhcp\n pre-up iptables-restore /etc/rules\n"),
		templatetest.File("./etc/network/interfaces.d/br", "iface br0 inet dhcp\n post-up route\n bridge_ports eno1\n"))
	if err := os.WriteFile(file, archive, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"import", file}, {"import", file, "--dry-run"}} {
		r := newAgent(t).Run(args...)
		out := r.Stdout + r.Stderr
		for _, want := range []string{"(eth0, br0)", "pre-up iptables-restore /etc/rules", "post-up route"} {
			if !strings.Contains(out, want) || strings.Contains(out, "still-runs") {
				t.Errorf("%v: want %q: %+v", args, want, r)
			}
		}
	}
}
