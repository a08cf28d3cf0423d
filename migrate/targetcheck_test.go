package migrate

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func TestCheckTarget(t *testing.T) {
	class := runtime.CPUClass{Kind: "amd", Features: []string{"aes", "avx2"}, XSaveSize: 832, XSaveMask: 7}
	facts := runtime.Facts{
		CRIU: 40201, CPU: class, Cgroups: []string{"", "cpu,cpuacct"}, Time: true,
		Devices:     []string{"char 1 mem", "char 10:229 fuse", "char 4 /dev/vc/0", "char 4 ttyS"},
		FileSystems: []string{"fuse", "proc", "xfs"},
	}
	tests := []struct {
		name   string
		change func(o *SourceInfo, p *TargetInfo)
		blocks string // part of the expected blocker; "" for none
		live   bool   // blocks only a live migration
	}{
		{"twins", func(*SourceInfo, *TargetInfo) {}, "", false},
		{"next version", func(o *SourceInfo, _ *TargetInfo) { o.Level = cluster.CurrentLevel + 1 }, "", false},
		{"distant version", func(o *SourceInfo, _ *TargetInfo) { o.Level = cluster.CurrentLevel + 2 }, "apart", false},
		{
			"no template", func(_ *SourceInfo, p *TargetInfo) { p.Template = "no host that is up has a copy" },
			"b cannot fetch the template: no host", false,
		},
		{
			"no bridge", func(_ *SourceInfo, p *TargetInfo) { p.Network = "there is no bridge vzbr0" },
			"on b, there is no bridge vzbr0", false,
		},
		{
			"no disk", func(_ *SourceInfo, p *TargetInfo) { p.Free.Disk = 1 << 20 },
			"needs 1G of disk space and b has 1M free", false,
		},
		{
			"no disk for the checkpoint", func(_ *SourceInfo, p *TargetInfo) { p.Free.Disk = 1<<30 + 1 },
			"the container and its checkpoint need", true,
		},
		{
			"the layer reserves its whole limit", func(_ *SourceInfo, p *TargetInfo) { p.Reserved = 9 << 30 },
			"needs 9G of disk space and b has 8G free", false,
		},
		{"snapshots that share blocks", func(o *SourceInfo, p *TargetInfo) {
			o.Need.Disk, o.Need.Saved, o.Need.Shared, p.SharesBlocks = 12<<30, 10<<30, 8<<30, true
		}, "", false},
		{"snapshots that cannot share blocks there", func(o *SourceInfo, _ *TargetInfo) {
			o.Need.Disk, o.Need.Saved, o.Need.Shared = 12<<30, 10<<30, 8<<30
		}, "needs 12G of disk space", false},
		{
			"its device number is taken", func(_ *SourceInfo, p *TargetInfo) { p.Identity = "0:1030 is in use on b" },
			"0:1030 is in use on b", true,
		},

		{"containers have a disk of their own", func(_ *SourceInfo, p *TargetInfo) {
			p.Free.Disk, p.SeparateDisk, p.CheckpointSpace = 1<<30+1, true, 512<<20
		}, "", true},
		{
			"no space in the data directory", func(_ *SourceInfo, p *TargetInfo) {
				p.SeparateDisk, p.CheckpointSpace = true, 1<<20
			}, "the checkpoint needs 512M and b has 1M free in its data directory", true,
		},
		{
			"no memory", func(_ *SourceInfo, p *TargetInfo) { p.Free.RAM = 1 << 20 },
			"needs 512M of memory and b has 1M free", true,
		},
		{
			"no CRIU here", func(o *SourceInfo, _ *TargetInfo) { o.Facts.CRIU, o.Facts.Fault = 0, "not found" },
			"CRIU cannot be used on a: not found", true,
		},
		{
			"no CRIU there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.CRIU, p.Facts.Fault = 0, "not found" },
			"CRIU cannot be used on b: not found", true,
		},
		{
			"CRIU of Debian 12", func(_ *SourceInfo, p *TargetInfo) { p.Facts.CRIU = 31701 },
			"b has CRIU 3.17.1, 4.2 is needed", true,
		},
		{
			"an older CRIU there", func(o *SourceInfo, _ *TargetInfo) { o.Facts.CRIU = 40300 },
			"b has CRIU 4.2.1, older than 4.3 of a", true,
		},
		{"a newer CRIU there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.CRIU = 50000 }, "", true},
		{
			"an older CPU there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.CPU.Features = []string{"aes"} },
			"it lacks avx2", true,
		},
		{
			"a newer CPU there", func(o *SourceInfo, _ *TargetInfo) { o.Facts.CPU.Features = []string{"aes"} },
			"it adds avx2", true,
		},
		{"post-copy to another XSAVE area", func(o *SourceInfo, p *TargetInfo) {
			o.PostCopy, p.Facts.Userfault, p.Facts.CPU.XSaveSize = true, true, 2696
		}, "has 2696 bytes with mask 0x7, not 832", true},
		{"suspended on another CPU", func(o *SourceInfo, _ *TargetInfo) {
			o.Live, o.Need.SavedCPU = false, &runtime.CPUClass{Kind: "intel"}
		}, "its memory was saved on CPU class intel-", false},
		{"suspended on a newer kernel", func(o *SourceInfo, p *TargetInfo) {
			o.Live, o.Need.SavedCPU = false, &class
			o.Need.KernelNeeds, p.Facts.KernelLacks = []string{"mseal"}, []string{"mseal"}
		}, "use mseal, which the kernel", false},
		{"running on a newer kernel", func(o *SourceInfo, p *TargetInfo) {
			o.Need.KernelNeeds, p.Facts.KernelLacks = []string{"MAP_DROPPABLE", "mseal"}, []string{"MAP_DROPPABLE"}
		}, "use MAP_DROPPABLE, which the kernel", true},
		{"an older kernel that has all it uses", func(o *SourceInfo, p *TargetInfo) {
			o.Need.KernelNeeds, p.Facts.KernelLacks = []string{"mseal"}, []string{"MAP_DROPPABLE"}
		}, "", false},
		{"suspended before its host's CPU changed", func(o *SourceInfo, _ *TargetInfo) {
			o.Facts.CPU, o.Need.SavedCPU = runtime.CPUClass{Kind: "intel"}, &class
		}, "", false},
		{
			"pure version 2 there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.Cgroups = []string{""} },
			"lacks cgroup hierarchies of a: cpu,cpuacct", true,
		},
		{"no FUSE there", func(_ *SourceInfo, p *TargetInfo) {
			p.Facts.Devices = []string{"char 1 mem", "char 4 tty", "char 4 ttyS"}
		}, "the device /dev/fuse (char 10:229 fuse), for which the kernel of b", false},
		{"another driver there", func(_ *SourceInfo, p *TargetInfo) {
			p.Facts.Devices = []string{"char 1 mem", "char 10:229 other", "char 4 ttyS"}
		}, "the device /dev/fuse", false},
		{
			"no FUSE mounts there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.FileSystems = []string{"proc"} },
			"a file system of type fuse", false,
		},
		{
			"a kernel that does not say what it has",
			func(_ *SourceInfo, p *TargetInfo) { p.Facts.Devices, p.Facts.FileSystems = nil, nil }, "", false,
		},
		{
			"no time namespaces there", func(_ *SourceInfo, p *TargetInfo) { p.Facts.Time = false },
			"no time namespaces", true,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o := SourceInfo{Host: "a", Live: true, Facts: facts, Need: runtime.Requirements{
				Capacity: runtime.Capacity{Disk: 1 << 30, RAM: 512 << 20},
				Devices: []runtime.Device{
					{Path: "/dev/fuse", Are: []string{"char 10:229 fuse"}},
					{Path: "/dev/ttyS0", Are: []string{"char 4 /dev/vc/0", "char 4 ttyS"}},
				},
				FileSystems: []string{"proc", "fuse"},
			}}
			o.Level = cluster.CurrentLevel
			p := TargetInfo{Host: "b", Facts: facts, Free: runtime.Capacity{Disk: 8 << 30, RAM: 8 << 30}}
			tt.change(&o, &p)
			got := CheckTarget(o, p)
			if tt.blocks == "" && len(got) > 0 ||
				tt.blocks != "" && (len(got) != 1 || !strings.Contains(got[0].What, tt.blocks) || got[0].Remedy == "") {
				t.Fatalf("got %v, want %q", got, tt.blocks)
			}
			if o.Live = false; len(CheckTarget(o, p)) != 0 && tt.live {
				t.Errorf("an offline migration is refused too: %v", CheckTarget(o, p))
			}
		})
	}
}
