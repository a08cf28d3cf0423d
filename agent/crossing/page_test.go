package crossing_test

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/cluster/operation"
)

var update = flag.Bool("update", false, "write the generated part of docs/concurrency.md")

const (
	page   = "../../docs/concurrency.md"
	marker = "<!-- The rest of this page is generated: go test ./agent/crossing -update -->\n"
)

// describeMeetings returns a section for each operation that holds something.
func describeMeetings() string {
	var text strings.Builder
	for _, first := range activities {
		if operation.KindOf(first.sample).Holds == nil {
			continue
		}
		titles := map[outcome][]string{}
		for _, second := range activities {
			titles[meeting(first, second)] = append(titles[meeting(first, second)], second.title)
		}
		fmt.Fprintf(&text, "\n## During %s\n\n| Result | Of |\n|---|---|\n", first.title)
		for _, result := range []outcome{runs, waits, refused} {
			if len(titles[result]) > 0 {
				fmt.Fprintf(&text, "| %s | %s |\n", result, strings.Join(titles[result], ", "))
			}
		}
	}
	return text.String()
}

func TestPageFollowsTheTable(t *testing.T) {
	old, err := os.ReadFile(page)
	agenttest.Must(t, err)
	introduction, _, _ := strings.Cut(string(old), marker)
	want := introduction + marker + describeMeetings()
	if *update {
		agenttest.Must(t, os.WriteFile(page, []byte(want), 0o644))
	} else if string(old) != want {
		t.Errorf("%s is out of date; run this test with -update", page)
	}
}
