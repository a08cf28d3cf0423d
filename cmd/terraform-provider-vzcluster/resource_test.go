package main

import (
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/terraform-plugin-framework/resource"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// valuesOf returns all attributes of a kind. Those that o lacks are null.
func valuesOf(k kind, o object) values {
	v := values{}
	for _, a := range k.attributes {
		if v[a.Key] = a.null(); o.has(a.Key) {
			v[a.Key] = a.value(o[a.Key])
		}
	}
	return v
}

// A new setting must not take the key of another attribute, or one that Terraform reserves.
func TestSchemas(t *testing.T) {
	for _, k := range kinds() {
		var resp resource.SchemaResponse
		(&clusterResource{kind: k}).Schema(t.Context(), resource.SchemaRequest{}, &resp)
		if diags := resp.Schema.ValidateImplementation(t.Context()); diags.HasError() {
			t.Errorf("%s: %v", k.name, diags)
		}
		if len(resp.Schema.Attributes) != len(k.attributes) {
			t.Errorf("%s: two attributes have the same key", k.name)
		}
	}
}

// Each default must survive the conversion to Terraform's types, and be valid in a configuration.
func TestDefaultsRoundTrip(t *testing.T) {
	for _, k := range kinds() {
		for _, a := range k.attributes {
			if got := wordsOf(a.value(a.preset)); !slices.Equal(got, a.preset) {
				t.Errorf("%s.%s: %q became %q", k.name, a.Key, a.preset, got)
			}
			if _, err := parse.One(a.Setting, a.preset); err != nil {
				t.Errorf("%s.%s: %v", k.name, a.Key, err)
			}
		}
	}
}

func TestPlan(t *testing.T) {
	container, network, volume := containerKind(), networkKind(), volumeKind()
	one := func(pairs ...string) object {
		o := object{}
		for pair := range slices.Chunk(pairs, 2) {
			o[pair[0]] = append(o[pair[0]], pair[1])
		}
		return o
	}
	const sha256OfA = "sha256:ca978112ca1bbdcafac231b39a23dc4da786eff8147c4e72b9807785afee48bb"
	for name, c := range map[string]struct {
		kind                  kind
		prior, config, change object
		replacing             []string
	}{
		"another spelling": {container, one("ram", "1G"), one("ram", "1024M"), nil, nil},
		"another order": {
			container, one("publish", "80:80", "publish", "81:81"), one("publish", "81:81/tcp", "publish", "80:80"),
			nil, nil,
		},
		"auto accepts an address": {container, one("ip", "10.0.0.5"), one("ip", "auto"), nil, nil},
		"but not the reverse":     {container, one("ip", "auto"), one("ip", "10.0.0.5"), one("ip", "10.0.0.5"), nil},
		"a removed limit":         {container, one("ram", "1G"), nil, one("ram", "512M"), nil},
		"an imported default":     {container, one("ram", "512M", "state", "stopped"), nil, nil, nil},
		"a rename":                {container, one("name", "a"), one("name", "b"), one("name", "b"), nil},
		"the default is named":    {container, nil, one("network", "default"), one("network", "default"), nil},
		"imported user data":      {container, one("user_data", sha256OfA), one("user_data", "a"), nil, nil},
		"encoded user data":       {container, one("user_data", "a"), one("user_data", "YQ=="), nil, nil},
		"other user data": {
			container, one("user_data", sha256OfA), one("user_data", "b"), one("user_data", "b"), []string{"user_data"},
		},
		"another template": {
			container, one("template", "a"), one("template", "b"), one("template", "b"), []string{"template"},
		},
		"a resize": {volume, one("size", "1G"), one("size", "2G"), one("size", "2G"), nil},
		"a second pool": {
			network, one("first6", ""), one("pool6", "fd00::/64", "first6", "fd00::9"),
			one("pool6", "fd00::/64", "first6", "fd00::9"), nil,
		},
		"another pool": {
			network, one("pool", "10.1.0.0/24"), one("pool", "10.2.0.0/24"), one("pool", "10.2.0.0/24"),
			[]string{"pool"},
		},
	} {
		prior := valuesOf(c.kind, c.prior)
		planned, replacing := c.kind.plan(valuesOf(c.kind, c.config), prior)
		if got := c.kind.changes(prior, planned); !maps.EqualFunc(got, c.change, slices.Equal) ||
			!slices.Equal(replacing, c.replacing) {
			t.Errorf("%s: changes %q and replaces for %q, want %q and %q", name, got, replacing, c.change, c.replacing)
		}
	}
}

func TestOnlyFixedSettingsReplace(t *testing.T) {
	k := containerKind()
	for _, a := range settingAttributes() {
		config := valuesOf(k, nil)
		config[a.Key] = a.unknown()
		if _, replacing := k.plan(config, valuesOf(k, nil)); (replacing == nil) != setting.Find(a.Key).ForSet() {
			t.Errorf("a change of %s replaces the container for %q", a.Key, replacing)
		}
	}
}

func TestRefresh(t *testing.T) {
	k := containerKind()
	state := valuesOf(k, object{"ram": {"1024M"}, "cpus": {"2"}, "ip": {"auto"}})
	has := object{
		"ram": {"1G"}, "cpus": {"3"}, "ip": {"10.0.0.5"}, "publish": {"80:80"}, "labels": nil, "pin": {"host1"},
		"net_out": {"10mbit"}, "host": {"host2"},
	}
	for _, a := range k.attributes {
		if has.has(a.Key) {
			state[a.Key] = a.refresh(state[a.Key], has[a.Key])
		}
	}
	want := object{"ram": {"1024M"}, "cpus": {"3"}, "ip": {"auto"}, "publish": {"80:80"}, "host": {"host2"}}
	if got := state.object(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPatchTurnsHighAvailabilityOff(t *testing.T) {
	ct := api.Container{Spec: setting.Defaults()}
	ct.RPOMS = 2500
	patch, err := patchFor(ct, object{"ha": {"false"}, "rpo": {"10s"}, "ram": {"512M"}, "state": {"running"}})
	if err != nil || !reflect.DeepEqual(patch, setting.Patch{"ha": false}) {
		t.Errorf("got %v, %v", patch, err)
	}
}

func TestConnect(t *testing.T) {
	env := map[string]string{
		"VZCLUSTER_HOST": "https://a:7443", "VZCLUSTER_TOKEN": "for-a",
		"VZCLUSTER_CONFIG": filepath.Join(t.TempDir(), "c"),
	}
	for _, c := range []struct {
		config object
		want   string // empty: an error
	}{
		{nil, "https://a:7443"},
		{object{"endpoint": {"https://b:7443"}}, ""}, // the token of a must not be sent to b
		{object{"endpoint": {"https://b:7443"}, "token": {"for-b"}}, "https://b:7443"},
		{object{"endpoint": {""}}, ""},
		{object{"context": {"local"}, "token": {"x"}}, ""},
	} {
		got := ""
		cl, err := connect(c.config, func(key string) string { return env[key] })
		if err == nil {
			got = cl.Endpoint()
		}
		if got != c.want {
			t.Errorf("%q: got %q, %v; want %q", c.config, got, err, c.want)
		}
	}
}
