package leader

import (
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestChooseVoters(t *testing.T) {
	is := func(names ...string) func(string) bool {
		return func(n string) bool {
			for _, x := range names {
				if x == n {
					return true
				}
			}
			return false
		}
	}
	hosts := func(n int) (out []*cluster.Host) {
		for i := range n {
			out = append(out, &cluster.Host{Name: string(rune('a' + i))})
		}
		return out
	}
	for name, c := range map[string]struct {
		n    int
		f    hostFacts
		want string
	}{
		"one":                        {1, hostFacts{is("a"), is("a"), is()}, "a"},
		"two have one voter":         {2, hostFacts{is("a"), is("a", "b"), is()}, "a"},
		"three":                      {3, hostFacts{is("a"), is("a", "b", "c"), is()}, "a b c"},
		"the third is not there yet": {3, hostFacts{is("a"), is("a", "b"), is()}, "a"},
		"further ones do not vote":   {5, hostFacts{is("a", "d", "e"), is("a", "b", "c", "d", "e"), is()}, "a d e"},
		"seven have five": {
			7, hostFacts{is("a", "b", "c"), is("a", "b", "c", "d", "e", "f", "g"), is()}, "a b c d e",
		},
		"a dead voter is replaced":    {4, hostFacts{is("a", "b", "c"), is("a", "b", "d"), is("c")}, "a b d"},
		"a short absence is not":      {4, hostFacts{is("a", "b", "c"), is("a", "b", "d"), is()}, "a b c"},
		"nobody can replace the dead": {3, hostFacts{is("a", "b", "c"), is("a", "b"), is("c")}, "a b c"},
		"the dead never gain a vote":  {4, hostFacts{is("a", "b", "c"), is("a", "b"), is("c", "d")}, "a b c"},
	} {
		t.Run(name, func(t *testing.T) {
			got := ""
			for _, v := range chooseVoters(hosts(c.n), "a", c.f) {
				got += v + " "
			}
			if got != c.want+" " {
				t.Errorf("voters are %q, want %q", got, c.want)
			}
		})
	}
}

// No zone gets a second voter while another zone with a live host has none.
func TestVotersAreSpreadOverZones(t *testing.T) {
	all := func(names string) func(string) bool {
		return func(n string) bool { return strings.Contains(names, n) }
	}
	zones := func(z string) (out []*cluster.Host) {
		for i, zone := range strings.Fields(z) {
			h := &cluster.Host{Name: string(rune('a' + i))}
			if zone != "-" {
				h.Labels = map[string]string{zoneLabel: zone}
			}
			out = append(out, h)
		}
		return out
	}
	for name, c := range map[string]struct {
		zones, votes, alive, dead, want string
	}{
		"another zone goes first":        {"x x x y", "abc", "abcd", "", "a b d"},
		"every zone has one":             {"x x y y z", "ab", "abcde", "", "a c e"},
		"no zones, no change":            {"- - - -", "abc", "abcd", "", "a b c"},
		"one zone for all":               {"x x x x", "abc", "abcd", "", "a b c"},
		"not for the sake of the dead":   {"x x x y", "abc", "abc", "d", "a b c"},
		"a dead voter's zone is no gain": {"x y x z", "abz", "acd", "b", "a c d"},
	} {
		t.Run(name, func(t *testing.T) {
			got := chooseVoters(zones(c.zones), "a", hostFacts{all(c.votes), all(c.alive), all(c.dead)})
			slices.Sort(got)
			if strings.Join(got, " ") != c.want {
				t.Errorf("voters are %v, want %s", got, c.want)
			}
		})
	}
}

func TestWitnessIsPreferredAsVoter(t *testing.T) {
	all := func(names string) func(string) bool {
		return func(n string) bool { return strings.Contains(names, n) }
	}
	a, b, c, w := &cluster.Host{Name: "a"}, &cluster.Host{Name: "b"}, &cluster.Host{Name: "c"},
		&cluster.Host{Name: "w", Witness: true}
	for want, got := range map[string][]string{
		"a":   chooseVoters([]*cluster.Host{a, w}, "a", hostFacts{all("a"), all("aw"), all("")}),
		"awb": chooseVoters([]*cluster.Host{a, b, c, w}, "a", hostFacts{all("abc"), all("abcw"), all("")}),
		"abc": chooseVoters([]*cluster.Host{a, b, c, w}, "a", hostFacts{all("abw"), all("abc"), all("w")}),
	} {
		if strings.Join(got, "") != want {
			t.Errorf("the voters are %v, want %s", got, want)
		}
	}
}
