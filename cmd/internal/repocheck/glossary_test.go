package repocheck

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// oldTerm is a term that the project no longer uses.
type oldTerm struct {
	pattern     string // matches whole lower-case words
	replacement string
}

// oldTerms lists only terms that have no other use here. "Figures", for example, also means measurements.
func oldTerms() []oldTerm {
	return []oldTerm{
		{`folders?`, "directory"},
		{`cards?`, "network interface"},
		{`room`, "capacity or disk space"},
		{`blackouts?`, "downtime"},
		{`silence`, "downtime"},
		{`(stands?|standing|stood) still`, "frozen"},
		{`fates?`, "outcome"},
		{`mend(s|ed|ing)?`, "repair"},
		{`hurts?`, "damaged"},
		{`afar`, "remote"},
		{`whoever`, "the caller, or another named subject"},
		{`shelf|shelves`, "layer cache"},
		{`ledgers?`, "coordinator"},
		{`pok(e|es|ed|ing)`, "enqueue"},
		{`loans?`, "lock"},
	}
}

// withoutAllowedTerms removes the text in which a file may use an old term.
func withoutAllowedTerms(name, text string) string {
	switch name {
	case "docs/glossary.md", "CHANGELOG.md":
		return ""
	case "cmd/vzcluster/internal/command/permute.go": // a flag alias
		return strings.ReplaceAll(text, `"wait-for-room"`, "")
	case "runtime/runtime.go", "runtime/rootfs/rootfs.go", "runtime/rootfs/mounts.go": // a directory name on the host
		return strings.ReplaceAll(text, `"folders"`, "")
	}
	return text
}

var (
	camelCaseBoundary = regexp.MustCompile(`([a-z0-9])([A-Z])|([A-Z])([A-Z][a-z])`)
	wordSeparator     = regexp.MustCompile(`[^a-z\n]+`)
)

// splitWords returns text as lower-case words separated by spaces. It splits identifiers and keeps line breaks.
func splitWords(text string) string {
	return wordSeparator.ReplaceAllString(strings.ToLower(camelCaseBoundary.ReplaceAllString(text, "$1$3 $2$4")), " ")
}

// glossaryProblems reports old terms in Markdown and Go files. It skips tests and their fixtures.
func glossaryProblems(root fs.FS) ([]string, error) {
	terms := oldTerms()
	var groups, problems []string
	for i, term := range terms {
		groups = append(groups, fmt.Sprintf("(?P<term%d>%s)", i, term.pattern))
	}
	anyTerm := regexp.MustCompile(`\b(?:` + strings.Join(groups, "|") + `)\b`)
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (slices.Contains([]string{".git", "bin", "out"}, name) ||
			slices.Contains([]string{"testdata", "clitest", "node_modules"}, entry.Name())) {
			return fs.SkipDir
		}
		if ext := path.Ext(name); ext != ".md" && ext != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		data, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		for n, line := range strings.Split(splitWords(withoutAllowedTerms(name, string(data))), "\n") {
			for _, match := range anyTerm.FindAllStringSubmatch(line, -1) {
				for i, term := range terms {
					if match[anyTerm.SubexpIndex(fmt.Sprint("term", i))] != "" {
						problems = append(problems,
							fmt.Sprintf("%s:%d: replace %q with %s", name, n+1, match[0], term.replacement))
					}
				}
			}
		}
		return nil
	})
	return problems, err
}

func TestArchitectureGlossary(t *testing.T) {
	root := os.DirFS(repository)
	if _, err := fs.Stat(root, "docs/glossary.md"); err != nil {
		t.Fatalf("the repository root was not found: %v", err)
	}
	problems, err := glossaryProblems(root)
	if err != nil {
		t.Fatal(err)
	}
	report(t, problems)
}

func TestArchitectureGlossaryCanFail(t *testing.T) {
	const aliases = "cmd/vzcluster/internal/command/permute.go"
	for name, c := range map[string]struct{ file, text, want string }{
		"document":          {"docs/x.md", "# A\nFolders are copied.", `docs/x.md:2: replace "folders" with directory`},
		"camel case":        {"x.go", "var maxBlackoutMS int", `x.go:1: replace "blackout" with downtime`},
		"after an acronym":  {"x.go", "type CRIUFate int", `x.go:1: replace "fate" with outcome`},
		"snake case":        {"x.go", `"blackout_ms"`, `x.go:1: replace "blackout" with downtime`},
		"phrase":            {"x.go", "// It stands still.", `x.go:1: replace "stands still" with frozen`},
		"part of a word":    {"x.go", "// Discard the recommended headroom.", ""},
		"test":              {"x_test.go", "folder", ""},
		"fixture":           {"a/testdata/x.go", "folder", ""},
		"changelog":         {"CHANGELOG.md", "folder", ""},
		"flag alias":        {aliases, `"wait-for-room"`, ""},
		"next to the alias": {aliases, `"wait-for-room" // fate`, aliases + `:1: replace "fate" with outcome`},
		"alias elsewhere":   {"x.go", `"wait-for-room"`, `x.go:1: replace "room" with capacity or disk space`},
	} {
		problems, err := glossaryProblems(fstest.MapFS{c.file: {Data: []byte(c.text)}})
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(problems, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
