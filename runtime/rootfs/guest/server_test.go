package guest

import (
	"maps"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/fstab"
)

func TestServerFiles(t *testing.T) {
	const kept = "# a comment\n\ntmpfs /tmp tmpfs size=1m\n/srv/a /srv/b auto bind\nh:/ /mnt/h fuse.sshfs ro 0 0\n"
	const stanzas = "iface bond0 inet manual\niface vlan7 inet static\n vlan_raw_device bond0\n" +
		"iface br0 inet dhcp\n bridge_ports vlan7\niface br1 inet dhcp\n bridge-ports eno1\n" +
		"iface inner inet static\n bridge_ports none\n"
	files, changes := ServerFiles(tree(map[string]string{
		fstab.File:               kept + "UUID=1 / ext4 defaults 0 1\n/swapfile none swap sw\nnas:/a /mnt nfs4 ro",
		"etc/network/interfaces": "auto lo bond0 vlan7 br0 br1 inner\n" + stanzas,

		"usr/lib/systemd/system/auditd.service": "",
	}))
	got := contents(files)
	const dropIn = "etc/systemd/system/auditd.service.d/vzcluster-import.conf"
	want := map[string]string{
		fstab.File: kept + disabled + "UUID=1 / ext4 defaults 0 1\n" + disabled + "/swapfile none swap sw\n" +
			disabled + "nas:/a /mnt nfs4 ro",
		"etc/network/interfaces": disabled + "auto lo bond0 vlan7 br0 br1 inner\nauto lo inner\n" + stanzas,
		dropIn:                   got[dropIn],
	}
	if !maps.Equal(got, want) || len(changes) != 3 || !strings.Contains(changes[2], "auditd.service") {
		t.Errorf("got %q, described as %q; want %q", got, changes, want)
	}
}

func TestServerFilesLeaveAContainerAlone(t *testing.T) {
	files, changes := ServerFiles(tree(map[string]string{
		fstab.File:               "# UNCONFIGURED FSTAB FOR BASE SYSTEM\n",
		"etc/network/interfaces": "auto eth0\niface eth0 inet dhcp\n",
	}))
	if len(files)+len(changes) > 0 {
		t.Error(files, changes)
	}
}
