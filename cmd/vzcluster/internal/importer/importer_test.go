package importer

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const foreign = "../../../../runtime/template/testdata/foreign/"

// agent records what an import sends.
// The CTID 101 and the address 10.77.0.9 are taken, and the feature fuse is denied.
type agent struct {
	*clitest.Agent
	mu       sync.Mutex
	created  *api.CreateRequest
	files    map[string]*tar.Header
	user     api.Identity
	full     bool // the upload fails
	confined bool // the user belongs to a project
}

func newAgent(t *testing.T) *agent {
	a := &agent{files: map[string]*tar.Header{}, user: api.Identity{Role: cluster.RoleAdmin}}
	locked := func(answer func(r *http.Request) any) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			a.mu.Lock()
			defer a.mu.Unlock()
			v := answer(r)
			if e, is := v.(*api.Error); is {
				w.WriteHeader(e.Code.HTTP())
			}
			_ = json.NewEncoder(w).Encode(v)
		}
	}
	a.Agent = clitest.NewAgent(t, map[api.Route]any{
		api.RouteNetworks: []api.Network{
			{
				Name: "default", Pools: []cluster.AddressPool{
					{Prefix: "10.77.0.0/16", Gateway: "10.77.0.1"}, {Prefix: "fd00::/64"},
				},
			},
			{Name: "dmz", Kind: cluster.NetworkVLAN, VLAN: 20, Pools: []cluster.AddressPool{{Prefix: "192.0.2.0/24"}}},
		},
		api.RouteWhoAmI:  locked(func(*http.Request) any { return a.user }),
		api.RouteImport:  locked(a.create),
		api.RouteRootPut: locked(a.receive),
		api.RouteDestroy: locked(func(*http.Request) any { a.created = nil; return api.Container{} }),
		api.RouteAction:  locked(func(*http.Request) any { a.created = nil; return api.Container{} }),
	}, Commands)
	return a
}

func (a *agent) create(r *http.Request) any {
	var req api.CreateRequest
	switch err := json.NewDecoder(r.Body).Decode(&req); {
	case err != nil:
		return api.Errorf(api.CodeUsage, "", "%v", err)
	case len(req.Features) > 0 && req.Features[0] == "fuse":
		return api.Errorf(api.CodeDenied, "", "user ann may not enable the feature fuse")
	case a.confined && req.BootOrder != 0:
		return api.Errorf(api.CodeDenied, "", "user ann may not change the boot order")
	case a.confined && req.Disabled:
		return api.Errorf(api.CodeDenied, "", "user ann may not disable or enable a container")
	case a.confined && req.Limits.CPUMask != "":
		return api.Errorf(api.CodeDenied, "", "user ann may not set a CPU mask")
	case a.confined && req.MAC != "":
		return api.Errorf(api.CodeDenied, "", "user ann may not choose a MAC address")
	case req.MAC == "bc:24:11:00:00:09":
		return api.Errorf(api.CodeConflict, "", "the MAC address %s is taken by container 101", req.MAC)
	case req.ID == 101:
		return api.Errorf(api.CodeConflict, "", "the CTID is taken by container 101")
	case strings.Contains(req.IP(), "10.77.0.9"):
		return api.Errorf(api.CodeConflict, "",
			"the address 10.77.0.9 is taken by container 101; choose another address, or auto")
	}
	a.created = &req
	return api.Container{ID: 102, Spec: cluster.Spec{Name: req.Name}}
}

func (a *agent) receive(r *http.Request) any {
	z, err := zstd.NewReader(r.Body)
	if err != nil {
		return api.Errorf(api.CodeUsage, "", "%v", err)
	}
	defer z.Close()
	for in := tar.NewReader(z); ; {
		switch h, err := in.Next(); {
		case errors.Is(err, io.EOF) && !a.full:
			return api.RootReply{}
		case err != nil:
			return api.Errorf(api.CodeFailed, "", "the files do not fit")
		default:
			a.files[h.Name] = h
		}
	}
}

// expect imports a source, and checks the request and that each note has a line of the output.
func (a *agent) expect(t *testing.T, want api.CreateRequest, notes []string, args ...string) {
	t.Helper()
	r := a.Run(append([]string{"import"}, args...)...)
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.Code != 0 {
		t.Fatalf("%+v", r)
	}
	if diff := cmp.Diff(&want, a.created, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("the request differs (-want +got):\n%s", diff)
	}
	for _, note := range notes {
		if !strings.Contains(r.Stderr, notMapped+note) {
			t.Errorf("no note about %q", note)
		}
	}
	if strings.Count(r.Stderr, notMapped) != len(notes) || strings.Contains(r.Stderr, "secret") || t.Failed() {
		t.Errorf("want %d notes without secrets, got:\n%s", len(notes), r.Stderr)
	}
}

func TestIncusAndLXDExports(t *testing.T) {
	for _, file := range []string{"incus-export.tar.gz", "lxc-export.tar.gz"} {
		a := newAgent(t)
		a.expect(t, api.CreateRequest{
			Spec: cluster.Spec{
				Name: "web", Hostname: "web", Template: cluster.ImportedSystemd, Addresses: []string{"10.77.0.50"},
				OnBoot: cluster.BootYes, MAC: "00:16:3e:01:02:03",
				Features: cluster.Features{"nesting", "tun"}, Labels: map[string]string{"team": "shop"},
				Application: cluster.Application{Env: map[string]string{"MODE": "live"}},
				Limits: cluster.Limits{
					RAM: 256 << 20, MilliCPU: 500, CPUCount: 2, CPUUnits: 1024, Disk: 3 << 30, PIDs: 300, NetOut: 10e6,
				},
			},
		}, []string{
			"the snapshots before", "snapshots.schedule=@daily", "the device data", "the device http",
		}, foreign+file)
		for name := range a.files {
			if strings.Contains(name, "backup") || strings.Contains(name, "rootfs") {
				t.Errorf("%s was uploaded", name)
			}
		}
		if h := a.files["srv/b"]; h == nil || h.Linkname != "srv/a" {
			t.Errorf("the hard link is %+v", h)
		}
	}
}

// vzdump runs GNU tar like Proxmox does, and returns the archive. A filter compresses it.
func vzdump(t *testing.T, name, filter string, config map[string]string) string {
	t.Helper()
	testenv.NeedPrograms(t, "tar", strings.Fields(filter)[0])
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "tmp/etc/vzdump"), 0o755); err != nil {
		t.Fatal(err)
	}
	for file, text := range config {
		clitest.WriteFile(t, filepath.Join(dir, "tmp/etc/vzdump", file), text)
	}
	cmd := exec.Command("sh", "-ec", `mkdir -p root/sbin root/etc/vzdump; echo init >root/sbin/init; truncate -s 20G root/holes
echo 'memory: 99' >root/etc/vzdump/pct.conf; [ -e tmp/etc/vzdump/pct.conf ] || rm root/etc/vzdump/pct.conf
tar cpf - --one-file-system -p --sparse --numeric-owner --acls --xattrs '--xattrs-include=user.*' --xattrs-include=security.capability \
	--owner=0 --group=0 --directory=tmp $(cd tmp; find ./etc/vzdump -type f | sort) --directory=../root ./ | `+filter+` >`+name)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return filepath.Join(dir, name)
}

const pctConf = `#the shop%3A database
arch: amd64
cores: 4
cpulimit: 1.5
cpuunits: 200
dev0: /dev/ttyUSB0
env: PASSWORD=secret
features: fuse=1,keyctl=1,nesting=1
hostname: db.example.com
memory: 2048
mp0: local-lvm:vm-105-disk-1,mp=/var/lib/db,backup=1,size=4G
mp1: local-lvm:vm-105-disk-2,mp=/cache,size=1G
mp2: /mnt/share,mp=/share
nameserver: 10.77.0.2 10.77.0.3
net0: name=eth0,bridge=vmbr0,gw=10.77.0.1,hwaddr=BC:24:11:00:00:01,ip=10.77.0.5/16,ip6=fd00::5/64,rate=1,type=veth
net1: name=eth1,bridge=vmbr0,tag=20,ip=dhcp,mtu=9000,type=veth
net2: name=eth2,bridge=vmbr9,ip=198.51.100.4/24,type=veth
onboot: 1
ostype: debian
rootfs: local-lvm:vm-105-disk-0,size=8G
searchdomain: example.com
swap: 512
tags: prod;shop
unprivileged: 1
lxc.apparmor.profile: unconfined

[before]
memory: 64
`

func TestProxmoxDumps(t *testing.T) {
	for name, filter := range map[string]string{"tar": "cat", "tar.gz": "gzip", "tar.zst": "zstd", "tar.lzo": "lzop"} {
		t.Run(name, func(t *testing.T) {
			a := newAgent(t)
			a.expect(t, api.CreateRequest{
				ID: 105, Spec: cluster.Spec{
					Name: "db", Hostname: "db.example.com", Template: cluster.ImportedSysV, Text: "the shop: database",
					OnBoot: cluster.BootYes, MAC: "bc:24:11:00:00:01",
					Addresses:   []string{"10.77.0.5", "fd00::5"},
					NICs:        []cluster.NIC{{Name: "eth1", Network: "dmz", Addresses: []string{"dhcp"}}},
					Features:    cluster.Features{"nesting"},
					NameServers: []string{"10.77.0.2", "10.77.0.3"}, SearchDomains: []string{"example.com"},
					Labels: map[string]string{"prod": "true", "shop": "true"},
					Limits: cluster.Limits{
						RAM: 2 << 30, Swap: 512 << 20, MilliCPU: 1500, CPUCount: 4, CPUUnits: 2048, Disk: 12 << 30,
						PIDs: 4096, NetIn: 8 << 20, NetOut: 8 << 20,
					},
				},
			}, []string{
				"dev0=/dev/ttyUSB0", "env:", "features keyctl=1", "the feature fuse", "the mount point /var/lib/db",
				"mp1=", "mp2=", "net1 mtu=9000",
				"lxc.apparmor.profile", "[before]", "/etc/vzdump/pct.fw: the firewall", "/etc/vzdump/pct.conf: other",
				"the interface eth2 198.51.100.4/24",
			}, vzdump(t, "vzdump-lxc-105."+name, filter, map[string]string{"pct.conf": pctConf, "pct.fw": "[RULES]\n"}))
			if h := a.files["holes"]; h == nil || h.Size != 20<<30 || a.files["etc/vzdump/pct.conf"] != nil {
				t.Errorf("the upload has %v", a.files)
			}
		})
	}
}

func TestMACAddresses(t *testing.T) {
	file := vzdump(t, "vzdump-lxc-105.tar", "cat",
		map[string]string{"pct.conf": "hostname: db\nnet0: name=eth0,hwaddr=BC:24:11:00:00:09,ip=10.77.0.5/16\n"})
	a := newAgent(t)
	if r := a.Run("import", file); r.Code == 0 || !strings.Contains(r.Stderr, "--mac auto") {
		t.Errorf("a duplicate: %+v", r)
	}
	if r := a.Run("import", file, "--mac", "auto"); r.Code != 0 || a.created.MAC != "" {
		t.Errorf("a copy: %+v", r)
	}
	a.confined = true
	if r := a.Run("import", file); r.Code != 0 || a.created.MAC != "" ||
		!strings.Contains(r.Stderr, notMapped+"the MAC address") {
		t.Errorf("a customer: %+v", r)
	}
	if r := a.Run("import", file, "--mac", "bc:24:11:00:00:02"); r.Code == 0 {
		t.Errorf("a customer's own choice: %+v", r)
	}
}

func TestOpenVZDump(t *testing.T) {
	file := vzdump(t, "vzdump-openvz-101-2014_01_02-03_04_05.tgz", "gzip", map[string]string{"vps.mount": "mount", "vps.conf": `
NAME="Old_Mail"
HOSTNAME="mail.example.com"
PHYSPAGES="0:1G"
DISKSPACE="10M:10M"
CPUS="2"
KMEMSIZE="14372700:14790164"
DEVNODES="sda:rw"
IP_ADDRESS="10.77.0.9 fd00::9 203.0.113.1"
`})
	want := api.CreateRequest{
		Spec: cluster.Spec{
			Name: "old-mail", Hostname: "mail.example.com", Template: cluster.ImportedSysV,
			Addresses: []string{"auto4", "fd00::9"},
			Limits: cluster.Limits{
				RAM: 1 << 30, MilliCPU: 2000, CPUCount: 2, CPUUnits: 1024, Disk: 2 << 30, PIDs: 4096,
			},
		},
		Chosen: []string{"disk"}, // it was sized for the files, so a project's default must not replace it
	}
	always := []string{"KMEMSIZE", "DEVNODES=/dev/sda", "the name Old_Mail", "/etc/vzdump/vps.mount"}
	newAgent(t).expect(t, want,
		append(always, "CTID 101", "the disk size 10M", "the address 10.77.0.9", "the address 203.0.113.1"), file)

	want.ID, want.Name, want.Addresses, want.Network, want.Limits.Disk, want.Limits.PIDs =
		300, "mail", []string{"192.0.2.7"}, "dmz", 5<<30, 0
	want.Chosen = nil
	newAgent(t).expect(t, want, always, file, "300", "--name", "mail", "--ip", "192.0.2.7", "--network", "dmz",
		"--disk", "5G", "--pids", "0")
}

// archive writes a tar archive of files and returns its path.
func archive(t *testing.T, files ...string) string {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for i := 0; i < len(files); i += 2 {
		h := &tar.Header{Name: files[i], Size: int64(len(files[i+1]))}
		if files[i] == "home/far" {
			h.Uid = 1 << 20
		}
		_ = w.WriteHeader(h)
		_, _ = io.WriteString(w, files[i+1])
	}
	_ = w.Close()
	return write(t, b.String())
}

func write(t *testing.T, content string) string {
	file := filepath.Join(t.TempDir(), "file")
	clitest.WriteFile(t, file, content)
	return file
}

func TestRefusalsChangeNothing(t *testing.T) {
	testenv.NeedPrograms(t, "zstd")
	cut := func(file string, keep func(size int) int) string {
		whole, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return write(t, string(whole[:keep(len(whole))]))
	}
	half, almost := func(n int) int { return n / 2 }, func(n int) int { return n - 3 }
	for file, want := range map[string]string{
		archive(t, "backup/index.yaml", "name: vm\ntype: virtual-machine\n"):         "virtual machine",
		archive(t, "backup/index.yaml", "name: c\ntype: container\noptimized: true"): "--optimized-storage",
		archive(t, "backup/index.yaml", "name: v\ntype: custom\n"):                   "storage volume",
		archive(t, "backup/index.yaml", "name: [\n"):                                 "invalid backup/index.yaml",
		archive(t, "backup/index.yaml", "name: c\n"):                                 "no root file system",
		archive(t, "1/root.hdd/root.hds", "x", "2/root.hdd/root.hds", "x"):           "one of them at a time",
		archive(t, "bin/sh", "x"):                                                    "no /sbin/init",
		archive(t, "sbin/init", "x", "home/far",
			"x"): "/home/far has the owner 1048576:0",
		vzdump(t, "vzdump-qemu-100.vma.zst", "printf 'VMA\\0' | zstd", nil): "virtual machine",
		write(t, "hello"):                                "not a tar archive",
		write(t, ""):                                     "empty",
		foreign + "unified.tar.xz":                       "template import",
		foreign + "missing":                              "no such file",
		cut(foreign+"incus-export.tar.gz", half):         "truncated",
		cut(foreign+"incus-export.tar.gz", almost):       "truncated",
		cut(vzdump(t, "a.tar.zst", "zstd", nil), almost): "truncated",
		cut(vzdump(t, "a.tar.lzo", "lzop", nil), almost): "truncated",
		cut(vzdump(t, "a.tar.lzo", "lzop", nil), half):   "truncated",
		cut(archive(t, "sbin/init", "x", "a", "x"), func(int) int { return 1024 }): "truncated",
	} {
		a := newAgent(t)
		if r := a.Run("import", file); r.Code != 2 || !strings.Contains(r.Stderr, want) || a.created != nil {
			t.Errorf("want %q, got %+v", want, r)
		}
	}
}

func TestFailedUploadRemovesTheContainer(t *testing.T) {
	a := newAgent(t)
	a.mu.Lock()
	a.full = true
	a.mu.Unlock()
	r := a.Run("import", foreign+"incus-export.tar.gz")
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.Code == 0 || !strings.Contains(r.Stderr, "do not fit") || a.created != nil {
		t.Errorf("%+v left %+v", r, a.created)
	}
}

func TestSettingsOfOperatorsAreDropped(t *testing.T) {
	a := newAgent(t)
	a.mu.Lock()
	a.confined = true
	a.mu.Unlock()
	args := []string{
		"import", foreign + "incus-export.tar.gz", "--config", write(t, "BOOTORDER=5\nDISABLED=yes\nCPUMASK=0\n"),
	}
	r := a.Run(args...)
	for _, setting := range []string{"the boot order", "DISABLED", "the CPU mask"} {
		if r.Code != 0 || !strings.Contains(r.Stderr, notMapped+setting) {
			t.Errorf("%s: %+v", setting, r)
		}
	}
	if r := a.Run(append(args, "--cpu-mask", "1")...); r.Code == 0 ||
		!strings.Contains(r.Stderr, "may not set a CPU mask") {
		t.Errorf("a flag was dropped: %+v", r)
	}
}

func TestDryRunFromStandardInput(t *testing.T) {
	export, err := os.ReadFile(foreign + "lxc-export.tar.gz")
	if err != nil {
		t.Fatal(err)
	}
	a := newAgent(t)
	if r := a.RunWith(nil, string(export), "import", "-", "--dry-run"); !strings.Contains(r.Stdout, "10.77.0.50") ||
		a.created != nil {
		t.Errorf("%+v", r)
	}
}

func TestIncusValues(t *testing.T) {
	for setting, want := range map[string]cluster.Limits{
		"limits.memory=2GB":              {RAM: 2e9},
		"limits.memory=1073741824":       {RAM: 1 << 30},
		"limits.memory=50%":              {},
		"limits.memory=1kB":              {},
		"limits.memory.swap=1GiB":        {Swap: 1 << 30},
		"limits.cpu=0-2,7":               {MilliCPU: 4000},
		"limits.cpu=1-1":                 {MilliCPU: 1000},
		"limits.cpu.allowance=1ms/0ms":   {},
		"limits.cpu.allowance=30ms/20ms": {MilliCPU: 1500},
		"limits.processes=-1":            {},
	} {
		key, value, _ := strings.Cut(setting, "=")
		s := readIncus(&incusIndex{
			Name: "c", Config: incusBackup{Instance: &incusInstance{Config: map[string]string{key: value}}},
		})
		noted := want == cluster.Limits{} || strings.Contains(value, "-")
		if want.CPUUnits = 1024; s.request.Limits != want || noted != (len(s.notes) == 1) {
			t.Errorf("%s: %+v, %q", setting, s.request.Limits, s.notes)
		}
	}
}

func TestACLNamesOfTheProxmoxHost(t *testing.T) {
	const key = "SCHILY.acl.access"
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range [][2]string{
		{"etc/vzdump/pct.conf", "memory: 64"}, {"etc/passwd", "bob:x:1001:1001"}, {"sbin/init", ""},
	} {
		h := &tar.Header{Name: f[0], Size: int64(len(f[1]))}
		if f[0] == "sbin/init" {
			h.PAXRecords = map[string]string{
				key: "user::rwx\nuser:www-data:r--\nuser:ann:r--\nuser:bob:r--\nuser:7:r--\ngroup:users:rw-\n",
			}
		}
		_ = w.WriteHeader(h)
		_, _ = io.WriteString(w, f[1])
	}
	_ = w.Close()
	a, file := newAgent(t), write(t, b.String())
	if r := a.Run("import", file); r.Code != 2 || !strings.HasSuffix(r.Stderr, "add --acl-id user:ann=ID\n") {
		t.Errorf("%+v", r)
	}
	r := a.Run("import", file, "--acl-id", "user:ann=1000")
	a.mu.Lock()
	defer a.mu.Unlock()
	if r.Code != 0 || !strings.Contains(r.Stderr, notMapped+"/sbin/init") {
		t.Fatalf("%+v", r)
	}
	if got := a.files["sbin/init"].PAXRecords[key]; got !=
		"user::rwx\nuser:33:r--\nuser:1000:r--\nuser:bob:r--\nuser:7:r--\ngroup:100:rw-\n" {
		t.Errorf("the ACL is %q", got)
	}
}
