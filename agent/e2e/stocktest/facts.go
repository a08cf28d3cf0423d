package stocktest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// facts maps the keys of a survey, such as "mount:/run", to their values.
type facts map[string]string

const (
	perBoot = "boot:" // the prefix of the facts that differ between any two boots
	bootID  = perBoot + "id"
)

func parseFacts(survey string) facts {
	found := facts{}
	for line := range strings.Lines(survey) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		found[key] = value
	}
	return found
}

// differences returns the sorted keys whose values differ. A missing fact has an empty value.
func differences(a, b facts) []string {
	both := maps.Clone(a)
	maps.Copy(both, b)
	keys := slices.Sorted(maps.Keys(both))
	return slices.DeleteFunc(keys, func(key string) bool { return a[key] == b[key] })
}

// table holds the documented differences.
type table []row

// row is one documented difference. A comment in its line has a label and the keys that the row explains, as in
// "<!-- facts: mount:/proc/* -->". A row that applies only to some hosts or releases has "?" instead of the colon.
type row struct {
	line     string
	keys     *regexp.Regexp
	optional bool
}

// parseTable returns the rows with a label.
func parseTable(guide, label string) (rows table) {
	line := regexp.MustCompile(`(?m)^\|.*<!-- ` + label + `([:?]) (.*) -->`)
	for _, match := range line.FindAllStringSubmatch(guide, -1) {
		alternatives := strings.NewReplacer(" ", "|", `\*`, ".*").Replace(regexp.QuoteMeta(match[2]))
		keys := regexp.MustCompile("^(" + alternatives + ")$")
		rows = append(rows, row{line: match[0], keys: keys, optional: match[1] == "?"})
	}
	return rows
}

func (t table) lists(key string) bool {
	return slices.ContainsFunc(t, func(r row) bool { return r.keys.MatchString(key) })
}

// unexplained returns the keys that need a row and have none.
func (t table) unexplained(keys []string) (missing []string) {
	for _, key := range keys {
		if !t.lists(key) && !strings.HasPrefix(key, perBoot) {
			missing = append(missing, key)
		}
	}
	return missing
}

// unused returns the lines of the rows that should explain one of the keys and do not.
func (t table) unused(keys []string) (lines []string) {
	for _, r := range t {
		if !r.optional && !slices.ContainsFunc(keys, r.keys.MatchString) {
			lines = append(lines, r.line)
		}
	}
	return lines
}
