package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// A flag of create or set that is no setting cannot be in a manifest, so it needs a reason here.
func TestEveryFlagHasAKey(t *testing.T) {
	reasons := map[string]string{
		"host": "only says where it is created", "env-file": "the list is the key env",
		"count": "each has a document of its own", "wait-for-capacity": "is about the command, not the container",
		"user-data": "is a secret that only applies to a new container",
		"password":  "is inside, where the cluster does not look", "ssh-key": "is inside", "timezone": "is inside",
	}
	for _, f := range slices.Concat(flags.Create(), flags.Set()) {
		name := f.Names()[0]
		if slices.ContainsFunc(setting.All(),
			func(s *setting.Setting) bool { return s.Flag() == name }) == (reasons[name] != "") {
			t.Errorf("--%s needs a row in the table of settings, or a reason why it has none", name)
		}
	}
}

// fill sets every field of a struct to a distinct value.
func fill(v reflect.Value) {
	for i := range v.NumField() {
		f := v.Field(i)
		switch {
		case f.Kind() == reflect.Int64 || f.Kind() == reflect.Int:
			f.SetInt(int64(i+1)<<20 + 1024)
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		case f.Kind() == reflect.String:
			f.SetString("0-" + string(rune('1'+i%9)))
		}
	}
}

// fullContainer returns a container with every setting in use.
func fullContainer() api.Container {
	ct := clitest.Web()
	fill(reflect.ValueOf(&ct.Limits).Elem())
	fill(reflect.ValueOf(&ct.Rules).Elem())
	ct.Limits.NetIn, ct.Limits.NetOut, ct.Limits.MilliCPU = 8*12345678, 1_001_003, 1250
	ct.Rules.Constraints = []cluster.Constraint{
		{Key: "zone", Op: cluster.OpIn, Values: []string{"a", "b"}}, {Key: "ssd", Op: cluster.OpAbsent},
	}
	ct.Rules.Affinities = []cluster.Affinity{
		{Constraint: cluster.Constraint{Key: "group", Op: cluster.OpIn, Values: []string{"web"}}, Weight: -50},
	}
	ct.Rules.Window = cluster.Window{Days: []string{"sat"}, From: 60, To: 120}
	ct.Hostname, ct.Text, ct.OnBoot, ct.BootOrder, ct.Disabled =
		"www.example.org", "# it's: \"the\" site\nand more", cluster.OnBoot("no"), -3, true
	ct.Remove, ct.Expires = true, "2100-01-31T17:00:00Z"
	ct.Restart, ct.SleepAfter, ct.WakeEvery = cluster.RestartNo, 600_000, 3_600_000
	ct.Storage = "fast"
	ct.WakeOn = []string{"tcp/443", "udp/5000-5010"}
	ct.Addresses, ct.Network = []string{"10.9.0.5/24", "fd00::5/64"}, "inner"
	ct.NICs = []cluster.NIC{
		{Index: 1, Name: "eth1", Addresses: []string{"10.77.0.6/16"}}, {Index: 2, Name: "eth2", Network: "outer"},
	}
	ct.MAC, ct.AllowedSources, ct.FilterOff = "52:54:00:12:34:56", []string{"10.8.0.0/24"}, []string{"eth1"}
	ct.Ports = []cluster.PublishedPort{
		{Host: 8080, Container: 80, Proto: "tcp"}, {Host: 53, Container: 53, Proto: "udp"},
	}
	ct.Firewall = &cluster.Firewall{In: cluster.Deny, Out: cluster.Allow, Rules: []cluster.FirewallRule{
		{Action: cluster.Allow, Proto: "tcp", First: 80, Last: 80},
		{Action: cluster.Deny, Out: true, Proto: "udp", First: 1, Last: 9, Peer: "10.77.0.0/16"},
	}}
	ct.RPOMS, ct.MaxLagMS, ct.HA.RPOMS = 1500, 90_000, 1500
	ct.Application = cluster.Application{
		Entrypoint: []string{"sh", "-c"}, Command: []string{" a, b ", "", "80"},
		Env:  map[string]string{"A": " x,y=z ", "EMPTY": "", "N": "1.10"},
		User: "app:mail", WorkDir: "/srv", StopSignal: "SIGQUIT",
	}
	ct.NameServers, ct.SearchDomains = []string{"10.0.0.53"}, []string{"example.org"}
	ct.Mounts = []cluster.Mount{
		{Source: "/srv/site", Path: "/srv", ReadOnly: true, Shared: true},
		{Volume: "data", Source: "/x", Path: "/data", Size: 5},
	}
	ct.Features, ct.Labels = cluster.Features{"/dev/ttyUSB0", "tun"}, map[string]string{"tier": "front", "zone": "1"}
	return ct
}

// Exported settings must parse back to the same container.
func TestSettingsRoundTrip(t *testing.T) {
	want := fullContainer().Spec
	patch, err := parse.All(view.Settings(want))
	got, applyErr := patch.Apply(cluster.Spec{Name: want.Name})
	if err := errors.Join(err, applyErr); err != nil {
		t.Fatal(err)
	}
	for _, s := range setting.Where(func(s *setting.Setting) bool { return !s.Edit }) {
		if slices.Equal(s.Words(&want), s.Words(&cluster.Spec{})) {
			t.Errorf("%s of a container that has something of all is %v", s.Key, s.Words(&want))
		}
		requested := slices.Contains([]string{"ip", "nic", "volume", "firewall"}, s.Key) // the state completes these
		if !slices.Equal(s.Words(&got), s.Words(&want)) || !requested && !reflect.DeepEqual(s.Get(&got), s.Get(&want)) {
			t.Errorf("%s: %+v is read back as %+v", s.Key, s.Get(&want), s.Get(&got))
		}
	}
}

func TestExport(t *testing.T) {
	full := fullContainer()
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{full}, api.RouteContainer: full, api.RouteSet: full,
		api.RouteNetworks: []api.Network{{Name: "outer"}}, api.RouteProject: api.Project{},
	})
	file := f.Run("export", "web")
	if file.Code != 0 {
		t.Fatalf("%+v", file)
	}
	same := f.Run("export", "web", "-o", "json")
	var all []map[string]any
	if err := json.Unmarshal([]byte(same.Stdout), &all); err != nil || len(all) != 1 || all[0]["name"] != full.Name {
		t.Errorf("as JSON: %v in %+v", err, same)
	}
	for _, text := range []string{file.Stdout, same.Stdout} {
		if r := f.RunWith(nil, text, "diff", "-f", "-"); r.Code != 0 {
			t.Errorf("a container differs from itself: %+v", r)
		}
	}
	for change, want := range map[string]string{
		"ram: 1G": `{"ram":1073741824}`, "io-weight: 50": `{"io_weight":50}`,
		"net-out: 100mbit":                 `{"net_out":100000000}`,
		"publish: [8080:80/tcp, 443]":      `{"publish":[{"host":443,"container":443,"proto":"tcp"}],"unpublish":[{"host":53,"container":53,"proto":"udp"}]}`,
		"labels: {tier: back}":             `{"labels":{"tier":"back","zone":""}}`,
		"labels: {tier: 1.10, zone: 0123}": `{"labels":{"tier":"1.10","zone":"0123"}}`,
		"labels: {}":                       `{"labels":{"tier":"","zone":""}}`,
		"feature: [tun, fuse=off]":         `{"feature":["/dev/ttyUSB0=off"]}`,
		"bind: [/srv/site:/srv:shared]":    `{"bind":[{"source":"/srv/site","path":"/srv","shared":true}],"unbind":["/srv"]}`,
		"volume: []":                       `{"unbind":["/data"]}`, "nameserver: []": `{"nameserver":[]}`,
		"nic: [eth1, \"eth2,network=outer,ip=auto\"]": `{"nic":[{"index":0,"name":"eth2","network":"outer","mac":"","addresses":["auto"]}],"nic_del":["eth2"]}`,
		"firewall: []": `{"firewall":{}}`,
		"firewall: [allow tcp/80, deny out udp/1-9 10.77.0.0/16, deny else, allow out else]": "",
		"firewall: [deny out else]": `{"firewall":{"out":"deny"}}`,
		"ip: auto":                  "", "ip: [fd00::5, 10.9.0.5]": "", "ip: 10.9.0.5": `{"ip":"10.9.0.5"}`,
		"stay: false": `"stay":false`, "constraint: []": `{"constraint":[]}`,
		"onboot: yes": `{"onboot":"yes"}`, "bootorder: 7": `{"bootorder":7}`, "description:": `{"description":""}`,
		"cpu-mask: [0, 2-3]": `{"cpu_mask":"0,2-3"}`,
	} {
		f.Requests = nil
		r := f.RunWith(nil, "name: web\n"+change+"\n", "apply", "-f", "-")
		if r.Code != 0 || want == "" && len(f.Requests) != 1 || want != "" && !strings.Contains(f.LastBody(), want) {
			t.Errorf("%s: %+v after %v, want %s", change, r, f.Requests, want)
		}
	}
}

func TestDocumentedExample(t *testing.T) {
	text, err := os.ReadFile("../../../../docs/yaml-files.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "## Write the file")
	_, file, _ := strings.Cut(section, "```yaml\n")
	file, _, _ = strings.Cut(file, "```")
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{}, api.RouteNetworks: []api.Network{{Name: "inner"}},
		api.RouteVolumes: []api.Volume{{Name: "data"}},
	})
	if r := f.RunWith(nil, file, "diff", "-f", "-"); r.Code != 1 ||
		!strings.Contains(r.Stdout, "web        create from debian-12\n") {
		t.Errorf("%+v", r)
	}
}

func TestFixtureExport(t *testing.T) {
	formattest.Fixture(t, "export", func(dir string) {
		text, err := yaml.Marshal(exportDocument(fullContainer(), api.Project{}))
		if err := errors.Join(err, os.WriteFile(filepath.Join(dir, "web.yaml"), text, 0o600)); err != nil {
			t.Fatal(err)
		}
	}, func(t *testing.T, dir string) any {
		var all yamlDocument
		text, err := os.ReadFile(filepath.Join(dir, "web.yaml"))
		if err := errors.Join(err, yaml.Unmarshal(text, &all)); err != nil {
			t.Fatal(err)
		}
		d, err := newDocument(all[0])
		patch, unparsed := parse.All(d.settings)
		spec, unapplied := patch.Apply(cluster.Spec{Name: d.name})
		if err := errors.Join(err, unparsed, unapplied); err != nil {
			t.Fatal(err)
		}
		return []any{d.state, spec}
	})
}

func TestNewerFormatIsRefused(t *testing.T) {
	f := newAgent(t, nil)
	text := fmt.Sprintf("name: db\nformat: 1\n---\nname: web\ncolor: red\nformat: %d\n",
		formatversion.Manifest.Newest()+1)
	if r := f.RunWith(nil, text, "apply", "-f", "-"); r.Code == 0 || len(f.Requests) > 0 ||
		!strings.Contains(r.Stderr, "document 2: it has format version") {
		t.Errorf("%+v after %v", r, f.Requests)
	}
}
