package doctor

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// healthyHost is a host that lacks nothing.
func healthyHost() (Config, Facts) {
	f := Facts{
		Root: true, Caps: ^uint64(0), Release: "6.12.48+deb13-amd64", Features: map[Feature]string{},
		CRIU: Program{Path: "/bin/criu", Version: "4.2.1"}, Runc: Program{Path: "/bin/runc", Version: "1.5.2"},
		Restic: Program{Path: "/bin/restic", Version: "restic 0.19.1 compiled with go1.26.8 on linux/amd64"},
		Cgroup: Cgroup{Mode: "v2"}, RunFS: "tmpfs", Sysctls: map[string]int64{}, Bridge: Link{Kind: "bridge"},
		Uplink: Link{Kind: "device", Master: "vzbr0"},
		LAN:    "vzbr0", Group: true,
	}
	for _, x := range []Feature{
		UserNamespace, CgroupNamespace, TimeNamespace, Overlay, IDMap, Bridge, Veth, NFTables, NAT, PidFD, Userfault,
		SoftDirty,
	} {
		f.Features[x] = ""
	}
	for _, l := range limits() {
		f.Sysctls[l.key] = l.min
	}
	c := Config{
		File: "/etc/agent.yaml", DataDir: "/var/lib/vzcluster", Bridge: "vzbr0", Uplink: "eth0", Group: "vzcluster",
	}
	c.CPU.Kind = "amd-x86-64-v3"
	return c, f
}

func TestHealthyHost(t *testing.T) {
	all := Evaluate(healthyHost())
	for _, f := range all {
		if !f.OK || f.Impact != "" || f.Remedy != "" || f.Found == "" || f.Name == "" {
			t.Errorf("%+v", f)
		}
	}
	if !Healthy(all) || len(all) < 25 {
		t.Errorf("healthy %v, %d findings", Healthy(all), len(all))
	}
}

// TestFindings changes one fact of a healthy host and expects exactly one finding to change.
func TestFindings(t *testing.T) {
	for _, c := range []struct {
		what    string
		change  func(*Config, *Facts)
		name    string
		warning bool
		found   string
		remedy  string
	}{
		{
			"kernel", func(_ *Config, f *Facts) { f.Release = "5.15.0-91" }, "kernel", false, "5.19 or newer is needed",
			"apt-get install linux-image",
		},
		{
			"kernel without a number", func(_ *Config, f *Facts) { f.Release = "unknown" }, "kernel", false, "unknown",
			"linux-image",
		},
		{
			"no SYS_RESOURCE", func(_ *Config, f *Facts) { f.Caps &^= 1 << 24 }, "CAP_SYS_RESOURCE", true,
			"does not have it", "give CAP_SYS_RESOURCE",
		},
		{"no CPU class", func(c *Config, _ *Facts) { c.CPU.Kind = "" }, "cpu class", false, "unknown", "/proc"},
		{
			"no overlayfs", func(_ *Config, f *Facts) { f.Features[Overlay] = "not supported by this kernel" },
			"overlayfs", false, "not supported", "modprobe overlay",
		},
		{
			"no idmap", func(_ *Config, f *Facts) { f.Features[IDMap] = "not on nfs" }, "idmapped mounts", false,
			"not on nfs", "data_dir",
		},
		{
			"no userns", func(_ *Config, f *Facts) { f.Features[UserNamespace] = "no" }, "user namespaces", false, "no",
			"max_user_namespaces",
		},
		{
			"no moving of pages", func(_ *Config, f *Facts) { f.Features[MovePages] = "no" }, "UFFDIO_MOVE", true, "no",
			"Linux 6.8",
		},
		{
			"only soft-dirty", func(_ *Config, f *Facts) { f.Features[WriteProtection] = "no" }, "memory tracking",
			true, "soft-dirty", "6.7",
		},
		{"no tracking", func(_ *Config, f *Facts) {
			f.Features[WriteProtection], f.Features[SoftDirty] = "no", "no"
		}, "memory tracking", true, "no", "CONFIG_MEM_SOFT_DIRTY"},
		{
			"tracking is off", func(c *Config, _ *Facts) { c.NoTracking = true }, "memory tracking", true, "off",
			"track_writes",
		},
		{
			"plain criu", func(_ *Config, f *Facts) { f.MissingExtensions = []string{"omit"} }, "criu extensions", true,
			"lacks omit", "vzcluster",
		},
		{"no mkfs", func(c *Config, f *Facts) {
			c.Storage.Programs, f.Missing = []string{"mkfs.ext4"}, []string{"mkfs.ext4"}
		}, "storage", false, "mkfs.ext4 is not", "vzcluster setup"},
		{
			"no BTF", func(_ *Config, f *Facts) { f.InspectError = "no BTF" }, "process inspection", false, "no BTF",
			"CONFIG_DEBUG_INFO_BTF",
		},
		{
			"no loop devices", func(_ *Config, f *Facts) { f.NoLoop = true }, "storage", false, "loop-control",
			"modprobe loop",
		},
		{
			"no tracepoints", func(_ *Config, f *Facts) { f.TraceError = "no tracefs" }, "write tracing", true,
			"no tracefs", "CONFIG_BPF_EVENTS",
		},
		{
			"lost reservations", func(_ *Config, f *Facts) { f.Shortfall.Missing = 3 << 30 }, "storage", true,
			"3072 MiB", "free that much",
		},
		{
			"moved to btrfs", func(_ *Config, f *Facts) { f.Shortfall.CopyOnWrite = 1 << 30 }, "storage", true,
			"btrfs copies", "restart",
		},
		{
			"shared blocks", func(_ *Config, f *Facts) { f.Shortfall.Shared = 1 << 30 }, "storage", true,
			"share blocks", "snapshots",
		},
		{"no uffd", func(_ *Config, f *Facts) { f.Features[Userfault] = "no" }, "userfaultfd", true, "no", ""},
		{"no criu", func(_ *Config, f *Facts) { f.CRIU = Program{} }, "criu", false, "not found", "vzcluster package"},
		{
			"criu dies", func(_ *Config, f *Facts) { f.CRIU.Error = "vdso" }, "criu", false, "does not run: vdso",
			"vzcluster package",
		},
		{
			"criu old", func(_ *Config, f *Facts) { f.CRIU.Version = "3.17.1" }, "criu", false, "4.2 or newer",
			"vzcluster package",
		},
		{
			"criu nameless", func(_ *Config, f *Facts) { f.CRIU.Version = "(unknown version)" }, "criu", false,
			"needed", "vzcluster package",
		},
		{
			"criu check", func(_ *Config, f *Facts) { f.Check = "no pagemap" }, "criu check", false, "no pagemap",
			"check --all",
		},
		{
			"no restic", func(_ *Config, f *Facts) { f.Restic = Program{} }, "restic", true, "not found",
			"vzcluster package",
		},
		{
			"restic 0.14", func(_ *Config, f *Facts) { f.Restic.Version = "restic 0.14.0 compiled with go1.19.8" },
			"restic", true, "0.19 or newer", "vzcluster package",
		},
		{"no runc", func(_ *Config, f *Facts) { f.Runc = Program{} }, "runc", false, "not found", "vzcluster package"},
		{
			"no FUSE", func(_ *Config, f *Facts) { f.Features[FUSE] = "no such device" }, "fuse", true,
			"no such device", "modprobe fuse",
		},
		{
			"no fence", func(_ *Config, f *Facts) { f.Features[TrafficFilter] = "no clsact" }, "tc bpf filters", true,
			"no clsact", "sch_ingress cls_bpf",
		},
		{
			"runc 1.1", func(_ *Config, f *Facts) { f.Runc.Version = "1.1.5+ds1" }, "runc", false, "CVE-2025-31133",
			"vzcluster package",
		},
		{
			"runc 1.2.7", func(_ *Config, f *Facts) { f.Runc.Version = "1.2.7" }, "runc", false, "CVE",
			"vzcluster package",
		},
		{
			"runc 1.2.8", func(_ *Config, f *Facts) { f.Runc.Version = "1.2.8" }, "runc", true, "1.4 and newer",
			"vzcluster package",
		},
		{
			"runc 1.3.2", func(_ *Config, f *Facts) { f.Runc.Version = "1.3.2" }, "runc", false, "CVE",
			"vzcluster package",
		},
		{
			"runc 1.3.3", func(_ *Config, f *Facts) { f.Runc.Version = "1.3.3" }, "runc", true, "1.4 and newer",
			"vzcluster package",
		},
		{
			"runc 1.4 rc.2", func(_ *Config, f *Facts) { f.Runc.Version = "1.4.0-rc.2" }, "runc", false, "CVE",
			"vzcluster package",
		},
		{
			"runc 1.4 rc.3", func(_ *Config, f *Facts) { f.Runc.Version = "1.4.0-rc.3" }, "runc", true, "tested",
			"vzcluster package",
		},
		{
			"no mmdebstrap", func(_ *Config, f *Facts) { f.Missing = []string{"mmdebstrap"} }, "mmdebstrap", true,
			"not found", "vzcluster setup",
		},
		{
			"no soft limits", func(_ *Config, f *Facts) { f.Cgroup = Cgroup{Mode: "v1", NoSoft: true} }, "cgroups",
			true, "soft limits", "cgroup v2",
		},
		{"no cgroups", func(_ *Config, f *Facts) { f.Cgroup = Cgroup{} }, "cgroups", false, "none", "mount -t cgroup2"},
		{
			"cgroups without freezer", func(_ *Config, f *Facts) {
				f.Cgroup = Cgroup{Mode: "v1", Missing: []string{"freezer"}}
			}, "cgroups", false, "v1 without freezer", "cgroup v2",
		},
		{"/run on disk", func(_ *Config, f *Facts) { f.RunFS = "on disk" }, "/run", true, "on disk", "mount -t tmpfs"},
		{
			"closed directory", func(_ *Config, f *Facts) { f.UnsearchableDir = "/var/lib" }, "data_dir", false,
			"/var/lib", "chmod o+x /var/lib",
		},
		{"no group", func(_ *Config, f *Facts) { f.Group = false }, "group", true, "does not exist", "groupadd"},
		{
			"few inotify instances", func(_ *Config, f *Facts) { f.Sysctls["fs.inotify.max_user_instances"] = 128 },
			"fs.inotify.max_user_instances", true, "128, 8192", "vzcluster setup",
		},
		{
			"no post-copy", func(_ *Config, f *Facts) { f.Sysctls["vm.unprivileged_userfaultfd"] = 0 },
			"vm.unprivileged_userfaultfd", true, "0, 1", "vzcluster setup --post-copy",
		},
		{
			"pipe soft limit", func(_ *Config, f *Facts) { f.Sysctls["fs.pipe-user-pages-soft"] = 16384 },
			"fs.pipe-user-pages-soft", true, "16384, 0", "vzcluster setup",
		},
		{
			"bridge's name taken", func(_ *Config, f *Facts) { f.Bridge = Link{Kind: "vlan"} }, "network.bridge", false,
			"a vlan", "/etc/agent.yaml",
		},
		{
			"no uplink configured", func(c *Config, f *Facts) { c.Uplink, f.LAN = "", "eth1" }, "network.uplink", true,
			"none", "to eth1",
		},
		{
			"uplink absent", func(_ *Config, f *Facts) { f.Uplink = Link{} }, "network.uplink", false,
			"eth0 does not exist", "network.uplink",
		},
		{
			"uplink elsewhere", func(_ *Config, f *Facts) { f.Uplink.Master = "bond0" }, "network.uplink", false,
			"belongs to bond0", "network.bridge",
		},
	} {
		t.Run(c.what, func(t *testing.T) {
			conf, facts := healthyHost()
			c.change(&conf, &facts)
			var changed []Finding
			for _, f := range Evaluate(conf, facts) {
				if f.Name == "criu check" && c.name == "criu" {
					continue // cannot be tried without criu
				}
				if !f.OK {
					changed = append(changed, f)
				}
			}
			if len(changed) != 1 {
				t.Fatalf("%d findings, want one: %+v", len(changed), changed)
			}
			f := changed[0]
			if f.Name != c.name || f.Warning != c.warning || !strings.Contains(f.Found, c.found) ||
				!strings.Contains(f.Remedy, c.remedy) || f.Impact == "" || f.Remedy == "" {
				t.Errorf("%+v", f)
			}
			if Healthy(changed) != c.warning {
				t.Errorf("healthy is %v", !c.warning)
			}
		})
	}
}

func TestHarmlessVariations(t *testing.T) {
	for what, change := range map[string]func(*Config, *Facts){
		"bridge not made yet":                func(_ *Config, f *Facts) { f.Bridge = Link{} },
		"a bridge that an admin made":        func(c *Config, f *Facts) { c.Uplink, f.Bridge.Ports = "", 1 },
		"uplink not moved yet":               func(_ *Config, f *Facts) { f.Uplink.Master = "" },
		"criu 4.2":                           func(_ *Config, f *Facts) { f.CRIU.Version = "4.2" },
		"runc 1.4.0":                         func(_ *Config, f *Facts) { f.Runc.Version = "1.4.0" },
		"a limit that the kernel is without": func(_ *Config, f *Facts) { delete(f.Sysctls, "kernel.keys.maxkeys") },
		"limits above ours":                  func(_ *Config, f *Facts) { f.Sysctls["kernel.keys.maxkeys"] = 1 << 30 },
		"forwarding with nat":                func(c *Config, f *Facts) { c.NAT = true; f.Sysctls[forwarding] = 0 },
		"kernel 5.19":                        func(_ *Config, f *Facts) { f.Release = "5.19.0" },
	} {
		c, f := healthyHost()
		change(&c, &f)
		for _, x := range Evaluate(c, f) {
			if !x.OK {
				t.Errorf("%s: %+v", what, x)
			}
		}
	}
}

func TestForwardingOnlyWithNAT(t *testing.T) {
	c, f := healthyHost()
	has := func() bool {
		return slices.ContainsFunc(Evaluate(c, f), func(x Finding) bool { return x.Name == forwarding })
	}
	if has() {
		t.Error("forwarding matters without nat")
	}
	c.NAT = true
	if !has() {
		t.Error("forwarding is not mentioned with nat")
	}
}

func TestWithoutRoot(t *testing.T) {
	c, f := healthyHost()
	f.Root = false
	delete(f.Features, IDMap)
	all := Evaluate(c, f)
	if Healthy(all) || all[0].Name != "root" || all[0].Remedy != "sudo vzcluster doctor" {
		t.Errorf("%+v", all[0])
	}
	if slices.ContainsFunc(all, func(x Finding) bool { return x.Name == string(IDMap) }) {
		t.Error("what was not tried is judged")
	}
}

func TestLimitsMatchThePackage(t *testing.T) {
	file, err := os.ReadFile("../units/sysctl.conf")
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, l := range limits() {
		want = append(want, fmt.Sprintf("%s = %d", l.key, l.min))
	}
	got := slices.DeleteFunc(strings.Split(string(file), "\n"),
		func(line string) bool { return line == "" || line[0] == '#' })
	if !slices.Equal(got, want) {
		t.Errorf("the package sets %q, and doctor checks %q", got, want)
	}
}

func TestStorageIsCalledReservedOnlyAfterATrial(t *testing.T) {
	for _, p := range []Pool{{Unreserved: true, Clones: true}, {Error: "it is not mounted"}} {
		for _, f := range []Finding{storage(Config{}, Facts{DataDir: p}), storagePool(Config{}, p)} {
			if strings.Contains(f.Found, "and reserved") {
				t.Errorf("for %+v: %s", p, f.Found)
			}
		}
	}
}

func TestFailedTrialDiskIsAMissingRequirement(t *testing.T) {
	p := Pool{Failure: "failed to mount"}
	for _, f := range []Finding{storage(Config{}, Facts{DataDir: p}), storagePool(Config{}, p)} {
		if f.OK || f.Warning || f.Found != p.Failure {
			t.Errorf("got %+v", f)
		}
	}
}
