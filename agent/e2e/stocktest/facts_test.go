package stocktest

import (
	"slices"
	"testing"
)

func TestTableExplainsDifferences(t *testing.T) {
	const stale = "| Stale | Why <!-- facts: name:kernel -->"
	rows := parseTable("| Used | Why <!-- facts: mount:/ mount:/proc/* --> |\n"+
		"| Rare | Why <!-- facts? unit:a --> |\n"+stale+" |\n", "facts")
	stock := parseFacts("boot:id 1\nname:kernel a\nmount:/ ext4\nmount:/run tmpfs rw\nunit:gone active\n")
	ours := parseFacts("boot:id 2\nname:kernel a\nmount:/ overlay\nmount:/run tmpfs ro\nmount:/proc/a/b fuse\n")

	keys := differences(stock, ours)
	if got := rows.unexplained(keys); !slices.Equal(got, []string{"mount:/run", "unit:gone"}) {
		t.Errorf("unexplained: %q", got)
	}
	if got := rows.unused(keys); !slices.Equal(got, []string{stale}) {
		t.Errorf("unused: %q", got)
	}
}
