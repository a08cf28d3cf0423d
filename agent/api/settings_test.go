package api_test

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// A field of cluster.Limits or cluster.Rules without a JSON name would be lost.
func TestContainerSurvivesJSON(t *testing.T) {
	want := filled[api.Container]()
	var got api.Container
	if err := json.Unmarshal(encode(t, want), &got); err != nil || !reflect.DeepEqual(&got, want) {
		t.Errorf("%v\ngot  %+v\nwant %+v", err, got, *want)
	}
}

func TestCreateDefaults(t *testing.T) {
	changed := setting.Defaults().Limits
	changed.RAM, changed.MilliCPU, changed.Disk = 1<<30, 500, 0
	for body, want := range map[string]cluster.Limits{
		`{"template":"t"}`:                 setting.Defaults().Limits,
		`{"ram":"1G","cpus":0.5,"disk":0}`: changed,
	} {
		var r api.CreateRequest
		if err := api.Decode([]byte(body), &r); err != nil || r.Limits != want || r.Start {
			t.Errorf("%s gives %+v, %v", body, r, err)
		}
	}
}

func TestBadRequests(t *testing.T) {
	for body, want := range map[string]string{
		`{"memory":1}`:                   `unknown field "memory"`,
		`{"ram":"lots"}`:                 `ram: `,
		`{"pids":"many"}`:                `pids: invalid number "many"`,
		`{"command":"a b"}`:              `"command" cannot be a JSON string`,
		`{"pids":true}`:                  `"pids" cannot be a JSON bool`,
		`{"ip_add":["auto"]}`:            `unknown field "ip_add"`,
		`{"mounts":[]}`:                  `unknown field "mounts"`,
		`{"publish":[{"hots":1}]}`:       `unknown field "hots"`,
		`{"ram-soft":1,"ram_soft":2}`:    `two spellings`,
		`{"state":"paused"}`:             `invalid state "paused"`,
		`{"cpus":0.0001}`:                `at least 0.001`,
		`{"rpo":"soon"}`:                 `invalid duration`,
		`{"volume":[{"source":"/srv"}]}`: `needs a volume`,
		`{} {}`:                          `data after`,
		`[]`:                             `cannot be a JSON array`,
	} {
		if err := api.Decode([]byte(body), new(api.CreateRequest)); api.CodeOf(err) != api.CodeUsage ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", body, err, want)
		}
	}
}

func TestPatchKeepsOtherRules(t *testing.T) {
	old := cluster.Rules{
		Group: "web", Priority: 5, Constraints: []cluster.Constraint{{Key: "ssd", Op: cluster.OpExists}},
	}
	for body, want := range map[string]cluster.Rules{
		`{"priority":0,"stay":true}`:                       {Group: "web", Stay: true, Constraints: old.Constraints},
		`{"constraint":[],"group":"none","priority":null}`: {Priority: 5},
	} {
		var r api.SetRequest
		err := api.Decode([]byte(body), &r)
		now, _ := setting.Patch(r).Apply(cluster.Spec{Rules: old})
		if err != nil || !now.Rules.Equal(want) {
			t.Errorf("%s gives %+v, %v", body, now.Rules, err)
		}
	}
}
