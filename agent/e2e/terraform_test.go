package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const terraformHeader = `terraform {
  required_providers {
    vzcluster = { source = "vzcluster.local/vzcluster/vzcluster" }
  }
}
`

const terraformKey = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8g"

// terraformSite spells many values differently from the cluster.
const terraformSite = `
resource "vzcluster_project" "acme" {
  name  = "acme"
  ram   = "4096M"
  cpus  = 2.5
  ports = "20000-20099"

  firewall = ["deny out tcp/25"]
  defaults = { net-out = "5000kbit", pids = 500 }
  maxima   = { ram = "1024M", net_out = "50mbit" }
  networks = { default = 4 }
}

resource "vzcluster_network" "inner" {
  name    = "inner"
  project = vzcluster_project.acme.name
  kind    = "overlay"
  pool    = "10.9.0.0/24"
}

resource "vzcluster_volume" "data" {
  name    = "data"
  project = vzcluster_project.acme.name
  size    = "65536K"
}

resource "vzcluster_container" "web" {
  name     = "web"
  project  = vzcluster_project.acme.name
  template = "busybox"
  state    = "running"
  ram      = "0.125G"
  disk     = "100M"
  cpus     = "250m"
  pids     = 4096
  net_out  = "3M"
  ip       = "auto"
  nic      = ["eth1,network=${vzcluster_network.inner.name}"]
  volume   = ["${vzcluster_volume.data.name}:/srv/"]
  publish  = ["auto:7000-7001", "20080:80/tcp", "20053:53/udp"]
  firewall = ["allow tcp/80", "deny else"]
  labels   = { tier = "front", old = "yes" }
  ha       = true
  rpo      = "2000ms"

  ssh_keys = ["` + terraformKey + ` first"]
  password = "only for this test"
}

resource "vzcluster_container" "idle" {
  name        = "idle"
  template    = "busybox"
  ram         = "64M"
  disk        = "64M"
  cpus        = 0.1
  sleep_after = "1h"
}

output "addresses" { value = vzcluster_container.web.addresses }
output "published" { value = vzcluster_container.web.published }
`

// workspace is a directory in which OpenTofu runs with the provider of this checkout.
type workspace struct {
	*kit
	dir, program, config string
}

func newWorkspace(t *testing.T) *workspace {
	w := &workspace{program: testenv.NeedTool(t, "tofu"), kit: ownLab(t, "tofu", 3)}
	w.dir = filepath.Join(shared.dir, "terraform") // the machine outside the cluster sees it too
	build := exec.CommandContext(t.Context(), "go", "build", "-o", w.dir+"/bin/", ".")
	build.Dir = testenv.Path("cmd/terraform-provider-vzcluster")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the provider: %v: %s", err, out)
	}
	t.Cleanup(func() { os.Remove(w.dir + "/terraform.tfstate") })
	w.write("tofurc", fmt.Sprintf(
		"provider_installation {\n dev_overrides {\n \"vzcluster.local/vzcluster/vzcluster\" = %q\n }\n}\n",
		w.dir+"/bin"))
	return w
}

func (w *workspace) write(name, text string) {
	w.t.Helper()
	if err := os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

// edit replaces texts in the configuration, given as pairs.
func (w *workspace) edit(pairs ...string) {
	w.t.Helper()
	for pair := range slices.Chunk(pairs, 2) {
		if !strings.Contains(w.config, pair[0]) {
			w.t.Fatalf("the configuration lacks %q", pair[0])
		}
		w.config = strings.Replace(w.config, pair[0], pair[1], 1)
	}
	w.write("main.tf", terraformHeader+w.config)
}

// tofu runs a command that must have the exit code, and returns all that it printed, with single spaces.
func (w *workspace) tofu(code int, command string, args ...string) string {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), w.program, append([]string{command, "-no-color"}, args...)...)
	cmd.Dir = w.dir
	cmd.Env = append(os.Environ(), "TF_CLI_CONFIG_FILE="+w.dir+"/tofurc", "HOME="+w.dir,
		"VZCLUSTER_HOST="+w.lab.Endpoint("host1"))
	r := w.result(cmd)
	if r.code != code {
		w.t.Fatalf("tofu %s %q: want exit code %d, got %v", command, args, code, r)
	}
	return strings.Join(strings.Fields(r.stdout+r.stderr), " ")
}

func (w *workspace) checkEmptyPlan() {
	w.t.Helper()
	w.tofu(0, "plan", "-detailed-exitcode")
}

// plan saves a plan, which must have exactly these actions, such as "update vzcluster_volume.data". It returns the
// text of the plan.
func (w *workspace) plan(want ...string) string {
	w.t.Helper()
	text := w.tofu(0, "plan", "-out=saved")
	var plan struct {
		Resources []struct {
			Address string
			Change  struct{ Actions []string }
		} `json:"resource_changes"`
	}
	if err := json.NewDecoder(strings.NewReader(w.tofu(0, "show", "-json", "saved"))).Decode(&plan); err != nil {
		w.t.Fatal(err)
	}
	var got []string
	for _, r := range plan.Resources {
		if actions := strings.Join(r.Change.Actions, "+"); actions != "no-op" {
			got = append(got, actions+" "+strings.TrimPrefix(r.Address, "vzcluster_"))
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.t.Fatalf("the plan has %q, want %q: %s", got, want, text)
	}
	return text
}

// apply is like plan, but also applies the plan. The next plan must be empty.
func (w *workspace) apply(want ...string) string {
	w.t.Helper()
	text := w.plan(want...) + w.tofu(0, "apply", "saved")
	w.checkEmptyPlan()
	return text
}

func (w *workspace) checkText(got string, want ...string) {
	w.t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			w.t.Errorf("%q is missing from: %s", text, got)
		}
	}
}

func TestTerraform(t *testing.T) {
	testenv.NeedLong(t)
	w := newWorkspace(t)
	w.ensureTemplate("busybox")
	w.config = terraformSite
	w.edit()
	const web = "acme/web"

	t.Log("create")
	w.apply("create container.idle", "create container.web", "create network.inner", "create project.acme",
		"create volume.data")
	first := w.show(web)
	w.checkText(w.tofu(0, "output"), address(first), "10.9.0.", "20000-20001:7000-7001")
	w.checkText(w.inside(web, "echo kept >/srv/file; sync; cat /root/.ssh/authorized_keys /etc/passwd"),
		terraformKey+" first", "root:$6$")

	t.Log("a drain, a failover and sleep are no drift")
	w.vz("host", "drain", first.Host)
	drained := w.show(web)
	w.checkEmptyPlan()
	w.vz("host", "activate", first.Host)
	w.waitFor("web fails over", failoverTimeout, func() error {
		if r := w.try("failover", "-y", web); r.code != 0 {
			return fmt.Errorf("%v", r)
		}
		return nil
	})
	if now := w.show(web); drained.Host == first.Host || now.Host == drained.Host {
		t.Fatalf("web was on %s, %s and %s", first.Host, drained.Host, now.Host)
	}
	sleeper{kit: w.kit, name: "idle"}.sleep()
	w.checkEmptyPlan()
	w.awaitState("idle", cluster.Sleeping)

	t.Log("changes in place")
	w.inside(web, "echo kept >/srv/file; echo kept >/file; httpd -p 127.0.0.1:99")
	w.edit(`"0.125G"`, `"192M"`, `, "20053:53/udp"`, "", `tier = "front", old = "yes"`, `tier = "back"`,
		`net_out  = "3M"`, "", "ha       = true", "", `rpo      = "2000ms"`, "", `"65536K"`, `"96M"`, `"4096M"`, `"3G"`,
		`, pids = 500`, "", `default = 4`, `default = 5`, `["deny out tcp/25"]`, "[]",
		`pool    =`, "pool6 = \"fd00:9:0::/64\"\n pool =", `name        = "idle"`, `name = "renamed"`,
		` first"]`, ` first", "`+strings.Replace(terraformKey, "AECAwQF", "AECAwQG", 1)+` second"]`)
	w.apply("update container.idle", "update container.web", "update network.inner", "update project.acme",
		"update volume.data")
	changed := w.show(web)
	if changed.ID != first.ID || changed.Limits.RAM != 192<<20 || changed.Limits.NetOut != 5e6 ||
		len(changed.Ports) != 2 || changed.HighlyAvailable() ||
		!maps.Equal(changed.Labels, map[string]string{"tier": "back"}) {
		t.Errorf("after the change: %+v", changed)
	}
	if got := w.inside(web, "pidof httpd >/dev/null && grep -c ssh-ed25519 /root/.ssh/authorized_keys"); got != "2" {
		t.Errorf("root has %s keys, want 2", got)
	}

	t.Log("drift")
	w.vz("set", web, "--ram", "256M", "--publish", "20022:22", "--description", "by hand", "--firewall", "none")
	w.vz("stop", web)
	w.vz("project", "set", "acme", "--containers", "7", "--firewall", "deny out tcp/26")
	w.vz("destroy", "--now", "-y", "renamed")
	w.apply("create container.idle", "update container.web", "update project.acme")
	if now := w.show(web); len(now.Changes(&changed.Spec)) > 0 || now.State != cluster.Running {
		t.Errorf("web is %s, and differs in %v", now.State, now.Changes(&changed.Spec))
	}

	t.Log("a change that needs a restart")
	w.edit(`:/srv/"`, `:/data"`)
	w.inside(web, "cd /srv; setsid sleep 1000 </dev/null >/dev/null 2>&1 &")
	w.checkText(w.tofu(1, "apply", "-auto-approve"), "cannot unbind")
	w.edit(`state    = "running"`, "state = \"running\"\n restart_on_change = true")
	w.apply("update container.web")
	w.checkText(w.inside(web, "cat /data/file /file"), "kept\nkept")

	t.Log("a restore in place gives the container a new CTID")
	w.vz("backup", "target", "add", "nas", w.dir+"/nas")
	w.vz("backup", "restore", w.backUp("renamed"), "-y")
	w.checkEmptyPlan()
	w.apply()

	t.Log("invalid values and replacements are announced")
	w.edit(`"192M"`, `"+1G"`)
	w.checkText(w.tofu(1, "plan"), "ram: give the size without + or -")
	w.edit(`"+1G"`, `"192M"`, `template = "busybox"`, `template = "other"`)
	w.checkText(w.tofu(1, "plan"), `template "other" not found`)
	w.vz("template", "build", "other", "--suite", "busybox")
	w.checkText(w.plan("delete+create container.web"), "does not get the files")
	w.edit(`template = "other"`, `template = "busybox"`)
	w.checkPlans()

	t.Log("import")
	if err := os.Remove(w.dir + "/terraform.tfstate"); err != nil {
		t.Fatal(err)
	}
	w.checkText(w.tofu(1, "apply", "-auto-approve"), "it already exists; import it")
	for address, id := range map[string]string{
		"project.acme": "acme", "network.inner": "acme/inner", "volume.data": "acme/data", "container.web": web,
		"container.idle": strconv.Itoa(w.show("renamed").ID),
	} {
		w.tofu(0, "import", "vzcluster_"+address, id)
	}
	// The cluster does not know these attributes.
	w.edit("ssh_keys ", "# ", "password ", "# ", "restart_on_change", "# ")
	w.edit("pids     =", "net_out = \"5mbit\"\n pids =") // it differs from the default without a project
	w.checkEmptyPlan()

	t.Log("a user of the project, with the context of a login")
	w.write("customer.txt", terraformHeader+`resource "vzcluster_container" "own" {
  name = "own"
  template = "busybox"
  ram = "64M"
  disk = "64M"
  cpus = 0.1
}
`)
	w.remoteUser("host2", "ann", "--role", "operator", "--project", "acme")(fmt.Sprintf(
		`export TF_CLI_CONFIG_FILE=%[1]s/tofurc VZCLUSTER_CONFIG=$PWD; cp %[1]s/customer.txt main.tf
		%[2]s apply -auto-approve; %[2]s plan -detailed-exitcode; vz exec own true; %[2]s destroy -auto-approve`,
		w.dir, w.program), "1 destroyed")
	w.vz("user", "rm", "ann")

	t.Log("destroy")
	w.tofu(0, "destroy", "-auto-approve")
	if containers, projects := vzJSON[[]api.Container](w.kit, "ls"), w.vz("project", "ls"); len(containers) > 0 ||
		strings.Contains(projects, "acme") {
		t.Errorf("left: %v\n%s", containers, projects)
	}
}

// checkPlans checks that a plan fails exactly if a creation in it would.
func (w *workspace) checkPlans() {
	const web, end = "vzcluster_container.web", `output "addresses"`
	another := func(attributes string) string {
		return `resource "vzcluster_container" "new" {
			name = "new"
			project = vzcluster_project.acme.name
			template = "busybox"
			disk = "64M"
			cpus = 0.1
			` + attributes + "\n}\n" + end
	}
	original := w.config
	for _, c := range []struct {
		refusal string
		edits   []string
	}{
		{"does not run cloud-init", []string{"pids ", "user_data = base64gzip(\"#!/bin/sh\")\n pids "}},
		{"invalid YAML", []string{"pids ", "user_data = \"#cloud-config\\na: [\"\n pids "}},
		{"typo", []string{`"busybox"`, `"typo"`, `"192M"`, `"${length(uuid())}M"`}},
		{"too small", []string{`"96M"`, `"1K"`, `name    = "data"`, `name = "more"`}},
		{"is taken", []string{end, another("count = 2")}},
		{"20080", []string{end, another(`publish = ["20080:80"]`)}},
		{"", []string{`"20080:80/tcp"`, "", end, another("publish = [\"20080:80\"]\n depends_on = [" + web + "]")}},
		{"quota", []string{`"3G"`, `"256M"`, end, another("")}},
		{"", []string{`"1024M"`, `"1100M"`, end, another(`ram = "1100M"`)}},
		{"", []string{`"96M"`, `"${length(uuid())}M"`, `name    = "data"`, `name = "more"`, `"busybox"`, `"other"`}},
		{"", []string{`"10.9.0.0/24"`, `"10.9.0.0/23"`, `"busybox"`, `"other"`}},
	} {
		w.edit(c.edits...)
		w.checkText(w.tofu(min(len(c.refusal), 1), "plan"), c.refusal)
		w.config = original
	}
	w.edit(`name     = "web"`, `name = "www"`)
	w.tofu(0, "plan", "-replace="+web)
	w.edit(`name = "www"`, `name = "web"`)
	w.tofu(0, "taint", web)
	w.apply("delete+create container.web")
}

func TestTerraformCloudInit(t *testing.T) {
	testenv.NeedLong(t)
	w := newWorkspace(t)
	w.vz("template", "build", "debian-13-cloud")
	w.config = `resource "vzcluster_container" "web" {
  name      = "web"
  template  = "debian-13-cloud"
  cpus      = 0
  wait      = true
  user_data = base64gzip("#cloud-config\n${yamlencode({
    hostname = "shop", fqdn = "shop.example.org", manage_etc_hosts = true, runcmd = ["touch /ran"]
  })}")
}
`
	checkNames := func(hostname, fqdn string) {
		t.Helper()
		got := w.inside("web", "ls /ran; hostname; cat /etc/hostname; hostname -f") + " " + w.show("web").Hostname
		if !slices.Equal(strings.Fields(got), []string{"/ran", hostname, hostname, fqdn, hostname}) {
			t.Errorf("want %s and %s, got %q", hostname, fqdn, got)
		}
		if hosts := w.inside("web", "cat /etc/hosts"); strings.Contains(hosts, "shop") != (hostname == "shop") {
			t.Errorf("/etc/hosts of %s has:\n%s", hostname, hosts)
		}
	}
	w.edit()
	w.apply("create container.web")
	checkNames("shop", "shop.example.org")

	w.vz("stop", "web")
	w.edit("wait ", "state = \"running\"\n hostname = \"store\"\n wait ")
	w.apply("update container.web")
	checkNames("store", "store")

	w.edit(`hostname = "store"`, "", "manage_etc_hosts = true,", "", `"touch /ran"`, `"touch /ran", "false"`)
	w.checkText(w.tofu(1, "apply", "-auto-approve"), "cloud-init has failed")
	checkNames("shop", "shop.example.org")

	w.edit(`"debian-13-cloud"`, `"typo"`)
	w.tofu(0, "destroy", "-auto-approve", "-refresh=false")
}
