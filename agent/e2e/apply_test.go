package e2e

import (
	"strings"
	"testing"
)

const fullManifest = `name: described
template: busybox
state: running
ram: 128M
ram-soft: 100M
swap: 0.1G
cpus: 0.15
cpu-mask: all
pids: 300
read-rate: 50M
write-iops: 1000
net-in: 3M
net-out: 12.5mbit
ip: auto
nic: [eth1]
publish: [18080:80, 18053:53/udp]
firewall: [allow tcp/80, deny out udp/9 10.0.0.0/8, deny else]
bind: [/tmp:/srv/tmp:ro:shared]
volume: [described:/data]
feature: [tun]
nameserver: [10.0.0.53]
searchdomain: [example.org]
constraint: ["name!=nowhere"]
affinity: [group=other:-50]
group: described
max-per-host: 1
priority: 5
preempt: never
policy: pack
guarantee: 64M
stay: true
max-downtime: 2s
window: sat,sun 22:00-04:00
hostname: www.example.org
description: what a file says
onboot: no
bootorder: 7
labels: {tier: front}
`

// TestApply creates and changes a container from manifests. Afterwards diff must find no difference to the manifest or
// to the container's export.
func TestApply(t *testing.T) {
	k := sharedLab(t)
	k.ensureTemplate("busybox")
	k.vz("volume", "create", "described")
	k.destroyAfter("described")
	follow := func(file string) {
		t.Helper()
		if r := k.at("host1", strings.NewReader(file), "apply", "-f", "-"); r.code != 0 {
			t.Fatal(r)
		}
		for _, same := range []string{file, k.vz("export", "described")} {
			if r := k.at("host2", strings.NewReader(same), "diff", "-f", "-"); r.code != 0 {
				t.Errorf("after it was applied there is still a difference: %v\n%s", r, same)
			}
		}
	}
	follow(fullManifest)
	follow("name: described\nip: [auto, 10.77.9.9]\nnic: [\"eth1,ip=none\", eth2]\npublish: [18080:81]\nfirewall: " +
		"[]\nvolume: [described:/data:ro]\nbind: []\nfeature: []\nconstraint: []\n" +
		"nameserver: []\nlabels: {tier: back, zone: a}\ncpu-mask: none\ncpu-count: 1\nstay: false\nwindow: " +
		"always\nstate: stopped\n")

	file := k.vz("export", "described")
	k.vz("destroy", "-y", "--now", "described")
	follow(file)
	k.vz("destroy", "-y", "--now", "described")
	k.vz("volume", "rm", "-y", "described")
}
