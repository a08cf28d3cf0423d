package manifest

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/goccy/go-yaml"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func mustJSON(t *testing.T, v any) []byte {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// TestOneVocabulary ties the keys of a manifest to GET, POST and PATCH. TestEveryFlagHasAKey ties them to the flags.
func TestOneVocabulary(t *testing.T) {
	ct := fullContainer()
	ct.Rules.Preempt, ct.Rules.Policy, ct.Desired, ct.State =
		cluster.PreemptNever, cluster.Pack, cluster.WantStopped, cluster.Stopped
	var get map[string]json.RawMessage
	if err := json.Unmarshal(mustJSON(t, ct), &get); err != nil {
		t.Fatal(err)
	}
	for _, key := range slices.Sorted(maps.Keys(view.Settings(ct.Spec))) {
		field := strings.ReplaceAll(key, "-", "_")
		if get[field] == nil && key != "ip" { // ip asks for addresses, and addresses shows the result
			t.Errorf("a GET response has no field %s", field)
		}
		body := []byte(`{"` + field + `":null}`)
		if err := api.Decode(body, new(api.CreateRequest)); err != nil {
			t.Errorf("POST: %v", err)
		}
		onlyAtCreation := slices.Contains([]string{"template", "network", "storage"}, key)
		if err := api.Decode(body, new(api.SetRequest)); err != nil && !onlyAtCreation {
			t.Errorf("PATCH: %v", err)
		}
	}

	text, err := yaml.Marshal(exportDocument(ct, api.Project{}))
	if err == nil {
		text, err = yaml.YAMLToJSON(text)
	}
	if err != nil {
		t.Fatal(err)
	}
	want := view.Settings(ct.Spec)
	for what, body := range map[string][]byte{"a GET response": mustJSON(t, ct), "a manifest": text} {
		var r api.CreateRequest
		if err := api.Decode(body, &r); err != nil {
			t.Fatalf("POST refuses %s: %v", what, err)
		}
		r.Addresses = ct.Addresses
		got := view.Settings(r.Spec)
		for key := range want {
			if !reflect.DeepEqual(got[key], want[key]) {
				t.Errorf("POST reads %s of %s as %q, want %q", key, what, got[key], want[key])
			}
		}
	}
}
