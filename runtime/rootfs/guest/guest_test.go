package guest

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/vzcluster/vzcluster/runtime"
)

func tree(files map[string]string) fstest.MapFS {
	root := fstest.MapFS{}
	for name, content := range files {
		root[name] = &fstest.MapFile{Data: []byte(content)}
	}
	return root
}

func contents(files []File) map[string]string {
	all := map[string]string{}
	for _, f := range files {
		all[f.Name] = f.Content
	}
	return all
}

func TestFilesOfTheContainerAreChangedOnce(t *testing.T) {
	const main, redHat, added = "etc/network/interfaces", "etc/sysconfig/network-scripts/ifcfg-",
		"# Added by vzcluster.\n"
	const lo = "auto lo\niface lo inet loopback\n"
	spec := runtime.Spec{NICs: []runtime.NIC{{Name: "eth0"}, {Name: "back"}}}
	for name, c := range map[string]struct{ before, changed map[string]string }{
		"several interfaces in one line": {
			map[string]string{main: "auto lo eth0 \\\n  vmbr0 back:1\nallow-hotplug ens18=office\nauto wg0 vxlan1\n"},
			map[string]string{main: disabled + "auto lo eth0 vmbr0 back:1\nauto lo vmbr0\n" + disabled +
				"allow-hotplug ens18=office\nauto wg0 vxlan1\n"},
		},
		"included files": {
			map[string]string{
				main:            lo + "source ../net/*.cfg\nsource-directory /srv/if\nsource interfaces\n",
				"etc/net/a.cfg": "auto venet0:0\n",
				"srv/if/b":      "iface eth0\n  auto\n", main + ".d/c": "auto /eth*=eth\n",
				main + ".d/own": "auto tun0\n",
			},
			map[string]string{
				"etc/net/a.cfg": disabled + "auto venet0:0\n", "srv/if/b": "iface eth0\n" + disabled + "auto\n",
				main + ".d/c": disabled + "auto /eth*=eth\n",
			},
		},
		"no loopback": {
			map[string]string{main: "auto eth0\niface eth0 inet dhcp"},
			map[string]string{main: disabled + "auto eth0\niface eth0 inet dhcp\n\n" + lo},
		},
		"BusyBox": {
			map[string]string{main: lo + "auto eth0\n", "bin/busybox": ""},
			map[string]string{main: "auto lo\n" + disabled + "iface lo inet loopback\niface lo inet manual\n" +
				disabled + "auto eth0\n"},
		},
		"Red Hat and SUSE": {
			map[string]string{
				redHat + "eth0": "ONBOOT=yes", redHat + "Wired": "DEVICE=\"back\"\n",
				redHat + "eth1": "ONBOOT='no' # off\n",
				redHat + "lo":   "DEVICE=lo\n", redHat + "vlan7": "ONBOOT=yes\n",
				"etc/sysconfig/network/ifcfg-eth0": "STARTMODE='auto'\n",
			},
			map[string]string{
				redHat + "eth0":                    "ONBOOT=yes\n" + added + "ONBOOT=no\n",
				redHat + "Wired":                   "DEVICE=\"back\"\n" + added + "ONBOOT=no\n",
				"etc/sysconfig/network/ifcfg-eth0": "STARTMODE='auto'\n" + added + "STARTMODE=off\n",
			},
		},
		"dhcpcd": {
			map[string]string{"etc/dhcpcd.conf": "interface eth0\n"},
			map[string]string{"etc/dhcpcd.conf": "# The next two lines are written by vzcluster at each start.\n" +
				"denyinterfaces eth* back\nnohook resolv.conf\ninterface eth0\n"},
		},
		"own network": {map[string]string{main: "auto eth0\n", OwnNetwork: ""}, map[string]string{}},
	} {
		got := contents(NetworkFiles(tree(c.before), spec))
		if !maps.Equal(got, c.changed) {
			t.Errorf("%s:\ngot  %q\nwant %q", name, got, c.changed)
		}
		maps.Copy(c.before, got)
		if again := NetworkFiles(tree(c.before), spec); len(again) > 0 {
			t.Errorf("%s: the next boot changes %q", name, contents(again))
		}
	}
}

func TestOnlySmallRegularFilesAreChanged(t *testing.T) {
	root := tree(map[string]string{"etc/dhcpcd.conf": strings.Repeat("#\n", maxFileSize)})
	root["etc/network/interfaces"] = &fstest.MapFile{Data: []byte("auto eth0\n"), Mode: fs.ModeNamedPipe}
	if files := NetworkFiles(root, runtime.Spec{}); len(files) > 0 {
		t.Errorf("%s is changed", files[0].Name)
	}
}

func TestInstanceID(t *testing.T) {
	spec := runtime.Spec{ID: 102, Hostname: "web", UserData: "#!/bin/sh\n"}
	for recorded, want := range map[string]string{
		"": "vzcluster-102", "vzcluster-101\n": "vzcluster-101", "iid-datasource-none\n": "vzcluster-102",
		"vzcluster-1\nx: y": "vzcluster-102",
	} {
		root := tree(map[string]string{"etc/cloud/cloud.cfg": "", "var/lib/cloud/data/instance-id": recorded})
		got := contents(CloudInitFiles(root, spec))["var/lib/cloud/seed/nocloud/meta-data"]
		if !strings.HasPrefix(got, "instance-id: "+want+"\n") {
			t.Errorf("after the instance %q, meta-data is %q", recorded, got)
		}
	}
}

func TestCloudInitUsesCurrentHostname(t *testing.T) {
	spec := runtime.Spec{Hostname: "shop", FQDN: "shop.a.org", UserData: "#cloud-config\n"}
	for current, fqdn := range map[string]string{"shop": "shop.a.org", "own": "own"} {
		root := tree(map[string]string{"etc/cloud/cloud.cfg": "", hostnameFile: current, hostnameRecord: "shop\n"})
		got := contents(CloudInitFiles(root, spec))["run/vzcluster-cloud-init.cfg"]
		hosts := contents(HostnameFiles(root.ReadFile, spec.Hostname, spec.FQDN, nil))[hostsFile]
		want := fmt.Sprintf("hostname: %q\nfqdn: %q\n", current, fqdn)
		if !strings.HasSuffix(got, want) || !strings.Contains(hosts, "\t"+fqdn+" shop") {
			t.Errorf("for %s, cloud-init gets %q, and /etc/hosts has %q", current, got, hosts)
		}
	}
}

func TestGlobIsBounded(t *testing.T) {
	root := tree(map[string]string{"a/b/one": "", "a/b/two": "", "file": ""})
	for i := range maxEntries + 1 {
		root["big/"+strconv.Itoa(i)] = &fstest.MapFile{}
	}
	for pattern, want := range map[string][]string{
		"a/b/*o*": {"a/b/one", "a/b/two"}, "a/*/one*": nil, "*/b/*": nil, "file/*": nil,
	} {
		if got := glob(root, pattern); !slices.Equal(got, want) {
			t.Errorf("%s matches %q", pattern, got)
		}
	}
	if read, matched := len(readDir(root, "big")), len(glob(root, "big/*")); read != maxEntries || matched != maxFiles {
		t.Errorf("%d entries were read, and %d match", read, matched)
	}
}
