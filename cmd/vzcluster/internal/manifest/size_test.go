package manifest

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster"
)

// TestSizesAreParsedTheSameEverywhere also has a counterpart for vzctl, in its testdata/sizes.txtar.
func TestSizesAreParsedTheSameEverywhere(t *testing.T) {
	for place, parse := range map[string]func(string) (int64, error){
		"flags of create, set and lab": cluster.ParseSize,
		"manifest": func(s string) (int64, error) {
			says := map[string][]string{"template": {"debian"}, "ram": {s}}
			r, err := document{name: "web", settings: says}.create(says)
			return r.Limits.RAM, err
		},
		"agent.yaml": func(s string) (int64, error) {
			c, err := config.Parse([]byte("capacity:\n  ram: " + s + "\n"))
			return int64(c.Capacity.RAM), err
		},
	} {
		for _, in := range []string{"4G", "4g", "4GB", "4Gi", "4GiB", "4096M", "4.0G", "4294967296", "4294967296B"} {
			if got, err := parse(in); err != nil || got != 4<<30 {
				t.Errorf("%s: %s = %d, %v; want %d", place, in, got, err, 4<<30)
			}
		}
		for _, in := range []string{"4X", "-4G", "4e9"} {
			if got, err := parse(in); err == nil {
				t.Errorf("%s: %s = %d; want an error", place, in, got)
			}
		}
	}
}
