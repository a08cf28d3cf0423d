package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// serverPackages has what the installer and the administrator of a physical or virtual server add, by suite.
var serverPackages = map[string]string{
	debian13: "chrony,openipmi,rng-tools5,systemd-cryptsetup,zram-tools",
	debian: "bridge-utils,cpufrequtils,ifenslave,ipmitool,kdump-tools,ntpsec,open-vm-tools,rng-tools-debian," +
		"thermald,vlan",
}

// serverRoot returns a directory with the files of a server.
func serverRoot(t *testing.T, suite string) string {
	packages := "acpid,apparmor,auditd,console-setup,cron,cryptsetup,grub2-common,haveged,ifupdown,irqbalance," +
		"lm-sensors,lvm2,mdadm,multipath-tools,nfs-common,nftables,nginx,open-iscsi,qemu-guest-agent,quota," +
		"rasdaemon,rsyslog,smartmontools,watchdog,linux-image-cloud-amd64," + serverPackages[suite]
	archive, err := template.Build(t.Context(), suite, template.BuildOptions{Include: strings.Split(packages, ",")})
	testenv.Must(t, err)
	root := filepath.Join(t.TempDir(), "root")
	testenv.Must(t, os.Mkdir(root, 0o755))
	const script = `tar --extract --numeric-owner --xattrs --xattrs-include '*' --directory "$1" &&
		chroot "$1" sh <testdata/server.sh`
	plain := template.Subtree(t.Context(), archive, ".", template.SkipVzdump)
	defer plain.Close()
	install := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", root)
	install.Stdin = plain
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return root
}

func needServers(t *testing.T) {
	testenv.NeedLong(t)
	if runtime.GOARCH != "amd64" {
		t.Skip("some packages of the servers exist only for amd64")
	}
}

func TestGuideOfMoving(t *testing.T) {
	needServers(t)
	k := ownLab(t, "east", 1)
	west := ownLab(t, "west", 1)
	root := serverRoot(t, debian13)
	k.runGuide("moving.md",
		"ssh root@shop.example.org systemctl stop nginx", "true",
		"ssh root@shop.example.org", "chroot "+root,
		// A failed import leaves no project, and the next one says what it has changed.
		"vzcluster --context west backup import shop.vzbackup", "(export VZCLUSTER_HOST="+west.lab.Endpoint("host1")+
			"; head -c 1M shop.vzbackup | vzcluster backup import - && exit 1; "+
			"timeout 30 sh -c 'while vzcluster project show acme; do sleep 0.2; done' || exit 1; "+
			"vzcluster backup import shop.vzbackup >notes 2>&1; cat notes; "+
			"grep 'project acme was created' notes && ! grep 'template was changed' notes)",
		"vzcluster --context west", "VZCLUSTER_HOST="+west.lab.Endpoint("host1")+" vzcluster",
		// The container has more to lose.
		"vzcluster project move", "vzcluster volume create data --size 32M; vzcluster snapshot create shop first; "+
			"vzcluster set shop --volume data:/data --publish 8080:80; vzcluster start shop; "+
			"vzcluster exec shop -- touch /data/kept; vzcluster stop shop; vzcluster project move",
		"shop shop.vzbackup", "shop shop.vzbackup 2>&1 | grep 'lacks the snapshots first'")

	west.waitForSystemd("acme/shop")
	for _, file := range []string{"etc/machine-id", "etc/ssh/ssh_host_ed25519_key", "etc/shadow", "etc/hostname"} {
		want, err := os.ReadFile(filepath.Join(root, file))
		testenv.Must(t, err)
		if got := west.inside("acme/shop", "cat /"+file); got != strings.TrimSpace(string(want)) {
			t.Errorf("/%s has changed", file)
		}
	}
	const describe = "stat -c %U:%G /srv/www/index.html; stat -fc %T /var/cache/shop; ls /data/kept; " +
		"systemctl is-active nginx ssh"
	want := []string{"ann:www-data", "tmpfs", "/data/kept", "active", "active"}
	if got := strings.Fields(west.inside("acme/shop", describe)); !slices.Equal(got, want) {
		t.Errorf("the container has %q, want %q", got, want)
	}
	old := vzJSON[[]api.Container](k, "trash", "ls")[0]
	now := west.show("acme/shop")
	if len(old.Snapshots) != 1 || now.ID != old.ID || now.MAC != old.MAC || len(now.Ports) != 1 {
		t.Errorf("the container %+v has become %+v", old, now)
	}
	west.checkChangesOfImportAreNeeded("acme/shop")
}

func TestImportOfAnOlderServer(t *testing.T) {
	needServers(t)
	k := ownLab(t, "server", 1)
	k.vz("import", serverRoot(t, debian), "--ram", "512M", "--cpus", "2", "--start")
	k.waitForSystemd("shop")
	k.checkChangesOfImportAreNeeded("shop")
}

// checkChangesOfImportAreNeeded undoes them as the documentation says, and expects that each one costs a failed unit.
func (k *kit) checkChangesOfImportAreNeeded(name string) {
	units := strings.Fields(k.inside(name, `cd /etc/systemd/system
		ls */vzcluster-import.conf | sed 's,\.d/.*,,'
		rm */vzcluster-import.conf
		cp -a /var/backups/vzcluster-import/etc/network/interfaces /etc/network
		grep -v nfs /var/backups/vzcluster-import/etc/fstab >/etc/fstab`)) // the boot would wait for that server
	k.vz("restart", name)
	k.waitInside(name, `systemctl is-system-running --wait | grep degraded`)
	for _, unit := range append(units, "networking.service", "systemd-remount-fs.service") {
		k.waitInside(name, "systemctl is-failed "+unit+" || ! systemctl start --job-mode ignore-dependencies "+unit)
	}
}
