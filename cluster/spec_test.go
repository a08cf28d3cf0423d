package cluster

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
)

// A follower decodes the values that the leader has applied, so both must get the same spec.
func TestValuesSurviveJSON(t *testing.T) {
	old := Spec{Rules: Rules{Constraints: []Constraint{{Key: "ssd", Op: OpExists}}}, Firewall: &Firewall{In: Deny}}
	now := Spec{Name: "web", Limits: Limits{RAM: 1<<60 - 1, MilliCPU: 1250}, RPOMS: 1500, NameServers: []string{}}
	raw, err := json.Marshal(old.Changes(&now))
	var decoded Values
	if err := errors.Join(err, json.Unmarshal(raw, &decoded)); err != nil {
		t.Fatal(err)
	}
	now.NameServers = nil
	if got, err := old.With(decoded); err != nil || !reflect.DeepEqual(got, now) || len(decoded) != 6 {
		t.Errorf("%s gives %+v: %v", raw, got, err)
	}
	if old.Firewall.In != Deny || old.Constraints[0].Key != "ssd" {
		t.Errorf("the old spec has changed to %+v", old)
	}
}

func TestBadValues(t *testing.T) {
	for _, bad := range []Values{{"memory": 1}, {"ram": "1G"}, {"ram": nil}} {
		if _, err := (Spec{}).With(bad); !errors.Is(err, ErrInvalid) {
			t.Errorf("%v: got %v", bad, err)
		}
	}
	if err := json.Unmarshal([]byte(`{"memory":1}`), new(Values)); err == nil {
		t.Error("a command of a later version would be applied in part")
	}
}
