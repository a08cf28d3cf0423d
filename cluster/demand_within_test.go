package cluster

import "testing"

func TestDemandWithin(t *testing.T) {
	measured := Demand{MilliCPU: 500, RAM: 300}
	for name, c := range map[string]struct {
		spec Spec
		want Demand
	}{
		"no limits":  {Spec{}, measured},
		"low limits": {Spec{Limits: Limits{MilliCPU: 100, RAM: 200}}, Demand{MilliCPU: 100, RAM: 200}},
		"guarantee":  {Spec{Limits: Limits{RAM: 900}, Rules: Rules{Guarantee: 400}}, Demand{MilliCPU: 500, RAM: 400}},
	} {
		if got := measured.Within(&c.spec); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
		if got := (Demand{}).Within(&c.spec); got.Known() {
			t.Errorf("%s: an unknown demand became %+v", name, got)
		}
	}
}
