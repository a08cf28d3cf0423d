package settingdiff

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster/setting"
)

func TestPublishedPortsSatisfyRequests(t *testing.T) {
	var parse Parser = func(p setting.Patch, s *setting.Setting, words []string) error { return p.Parse(s, words...) }
	for _, c := range []struct{ has, wanted, changes string }{
		{"30000:22 1-2:1-2", "1-2 auto:22", "map[]"},
		{"2222:22", "auto:22 2222:22 auto:22", "map[]"},
		{"30000:22", "auto:22/udp", "map[publish:[auto:22/udp] unpublish:[30000:22]]"},
		{"30000:22", "2222:22", "map[publish:[2222:22] unpublish:[30000:22]]"},
		{"30000-30001:5-6", "auto:5-7", "map[publish:[auto:5-7] unpublish:[30000-30001:5-6]]"},
	} {
		changes := map[string][]string{}
		_, err := parse.Diff(setting.Find("publish"), strings.Fields(c.has), strings.Fields(c.wanted), changes)
		if err != nil || fmt.Sprint(changes) != c.changes {
			t.Errorf("%+v: %v, %v", c, changes, err)
		}
	}
}
