package setting

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestTable(t *testing.T) {
	var names []string
	for _, s := range All() {
		if s.Help == "" || s.Group == "" || s.Access.Scope == "" ||
			(s.Access.Scope == ProjectScope || s.ByValue) != (s.Access.Action == "") {
			t.Errorf("%s needs a help, a group, and who may set it", s.Key)
		}
		if slices.Contains(names, s.Key) || slices.Contains(names, s.Flag()) {
			t.Errorf("%s is declared twice", s.Key)
		}
		names = append(names, s.Key, s.Flag())
		usual := Defaults()
		if got := reflect.TypeOf(s.Get(&usual)); s.Edit != (got == nil) || !s.Edit && got != s.Kind.Type {
			t.Errorf("%s has the type %v, and its kind %v", s.Key, got, s.Kind.Type)
		} else if s.Default != "" && !slices.Equal(s.Words(&usual), []string{s.Default}) {
			t.Errorf("the default of %s is %q, want %q", s.Key, s.Words(&usual), s.Default)
		}
		if (s.Remove != nil) != (s.add != nil && s.Key != "ip" && s.Key != "mac") {
			t.Errorf("%s: a manifest must be able to remove what a patch adds", s.Key)
		}
	}
	for key := range cluster.ValuesOf(cluster.Spec{}) {
		if Find(key) == nil && key != "addresses" && key != "dhcp" && key != "mounts" { // ip, bind and volume
			t.Errorf("the field %s of cluster.Spec needs a row in the table", key)
		}
	}
}

// The state must not depend on the table, so the table only repeats the ranges that the records enforce.
func TestRangesAreEnforced(t *testing.T) {
	valid := func(key string, n int64) bool {
		base := Defaults()
		base.RAM, base.Disk, base.RPOMS = 1<<30, 0, 1000
		spec, err := Patch{key: n}.Apply(base)
		return errors.Join(err, spec.Limits.Check(), spec.Rules.Check(),
			cluster.CheckBoot(&cluster.Container{Spec: spec})) == nil
	}
	for _, s := range All() {
		if s.Min != 0 && (!valid(s.Key, s.Min) || valid(s.Key, s.Min-1)) {
			t.Errorf("the minimum of %s is not %d", s.Key, s.Min)
		}
		if s.Max != 0 && (!valid(s.Key, s.Max) || valid(s.Key, s.Max+1)) {
			t.Errorf("the maximum of %s is not %d", s.Key, s.Max)
		}
	}
}

func TestApply(t *testing.T) {
	old := Defaults()
	old.Rules = cluster.Rules{Group: "web", Priority: 5}
	for text, want := range map[string]any{
		"priority=0 stay=true":    cluster.Values{"priority": 0, "stay": true},
		"ram=+512M guarantee=+1M": cluster.Values{"ram": int64(1 << 30), "guarantee": int64(1 << 20)},
		"ha=true":                 cluster.Values{"rpo": cluster.Millis(5000)},
		"ha=false max-lag=0":      cluster.Values{},
		"labels=a=b feature=tun": cluster.Values{
			"labels": map[string]string{"a": "b"}, "feature": cluster.Features{"tun"},
		},
		"ram=-512M":          "nothing would remain",
		"ram-soft=+1M":       "no limit to add to",
		"swap=-1M":           "cannot subtract",
		"ram=1G ram=+1M":     "both a new value and a delta",
		"rpo=2s":             "use --ha",
		"max-lag=2s":         "use --ha",
		"ha=true max-lag=2s": "below the RPO",
	} {
		p := Patch{}
		for pair := range strings.FieldsSeq(text) {
			key, word, _ := strings.Cut(pair, "=")
			if err := p.Parse(Find(key), word); err != nil {
				t.Fatal(err)
			}
		}
		now, err := p.Apply(old)
		if says, fails := want.(string); fails {
			if !errors.Is(err, cluster.ErrInvalid) || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: got %v, want %q", text, err, says)
			}
		} else if got := old.Changes(&now); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s changes %v, want %v: %v", text, got, want, err)
		}
	}
}

// A value that the patch does not change must not be written back, because another request may have changed it since.
func TestValuesOmitUnchangedHA(t *testing.T) {
	old := cluster.Spec{RPOMS: 2000, MaxLagMS: 9000}
	for _, c := range []struct {
		patch Patch
		want  cluster.Values
	}{
		{Patch{"ha": true}, cluster.Values{}},
		{Patch{"max_lag": cluster.Millis(8000)}, cluster.Values{"max_lag": cluster.Millis(8000)}},
		{Patch{"rpo": cluster.Millis(3000)}, cluster.Values{"rpo": cluster.Millis(3000)}},
	} {
		if got, err := c.patch.Values(&old); err != nil || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%v gives %v, want %v: %v", c.patch, got, c.want, err)
		}
	}
}

// Otherwise no container could be created during an upgrade.
func TestDefaultsNeedNoNewLevel(t *testing.T) {
	if level := cluster.LevelOf(Defaults()); level != cluster.FirstLevel {
		t.Errorf("the defaults need feature level %d; the default of a new setting must be its zero value", level)
	}
}
