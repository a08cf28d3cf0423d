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

const maxReadmeLines = 150

var (
	markdownCode    = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	markdownLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	markdownHeading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor     = regexp.MustCompile(`[^\pL\pN _-]`)
	goFileOrTest    = regexp.MustCompile(`\w+\.go\b|\bTest[A-Z]\w*`)
)

// markdownProblems checks the relative links of all Markdown files and the length of the README. It also checks that
// user documents name no Go file and no test.
func markdownProblems(root fs.FS) ([]string, error) {
	var problems []string
	err := fs.WalkDir(root, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && (name == ".git" || name == "bin" || name == "out" || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		if path.Ext(name) != ".md" {
			return nil
		}
		data, err := fs.ReadFile(root, name)
		if err != nil {
			return err
		}
		text := string(data)
		for _, link := range markdownLink.FindAllStringSubmatch(markdownCode.ReplaceAllString(text, ""), -1) {
			if !strings.Contains(link[1], "://") && !linkResolves(root, name, link[1]) {
				problems = append(problems, fmt.Sprintf("%s: the link to %s is broken", name, link[1]))
			}
		}
		if lines := strings.Count(text, "\n"); name == "README.md" && lines > maxReadmeLines {
			problems = append(problems, fmt.Sprintf("%s has %d lines, want at most %d", name, lines, maxReadmeLines))
		}
		if name == "README.md" || path.Dir(name) == "docs" {
			for _, found := range goFileOrTest.FindAllString(text, -1) {
				problems = append(problems,
					fmt.Sprintf("%s names a Go file or test (%s); move that to docs/internals", name, found))
			}
		}
		return nil
	})
	return problems, err
}

// linkResolves reports whether a relative link in the file from points to an existing file and, if it has an anchor, to
// a heading of that file. Anchors follow GitHub's rules.
func linkResolves(root fs.FS, from, link string) bool {
	file, anchor, _ := strings.Cut(link, "#")
	target := from
	if file != "" {
		target = path.Join(path.Dir(from), file)
	}
	if anchor == "" || path.Ext(target) != ".md" {
		_, err := fs.Stat(root, target)
		return err == nil
	}
	data, err := fs.ReadFile(root, target)
	if err != nil {
		return false
	}
	headings := markdownHeading.FindAllStringSubmatch(markdownCode.ReplaceAllString(string(data), ""), -1)
	return slices.ContainsFunc(headings, func(h []string) bool {
		return anchor == strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-")
	})
}

func TestArchitectureMarkdown(t *testing.T) {
	root := os.DirFS(repository)
	if _, err := fs.Stat(root, "docs/README.md"); err != nil {
		t.Fatalf("the repository root was not found: %v", err)
	}
	problems, err := markdownProblems(root)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Error(p)
	}
}

func TestArchitectureMarkdownCanFail(t *testing.T) {
	for name, c := range map[string]struct{ file, text, want string }{
		"valid links": {
			"README.md", "# A\n[a](#a) [b](docs/guide.md#run-setup-now) [c](docs) [d](https://example.org)", "",
		},
		"missing file":      {"docs/internals/x.md", "[a](guide.md)", "link to guide.md"},
		"missing heading":   {"docs/x.md", "[a](guide.md#other)", "link to guide.md#other"},
		"heading in code":   {"docs/x.md", "[a](guide.md#comment)", "link to guide.md#comment"},
		"link in code":      {"docs/x.md", "```\n[a](missing.md)\n```\n", ""},
		"longest README":    {"README.md", strings.Repeat("\n", maxReadmeLines), ""},
		"README too long":   {"README.md", strings.Repeat("\n", maxReadmeLines+1), "151 lines"},
		"Go file in guide":  {"docs/x.md", "See `agent/step.go:start`.", "Go file or test"},
		"test in README":    {"README.md", "See TestSoak.", "TestSoak"},
		"test in internals": {"docs/internals/x.md", "See TestSoak in soak_test.go.", ""},
	} {
		got, err := markdownProblems(fstest.MapFS{
			"docs/guide.md": {Data: []byte("## Run `setup`, now\n```sh\n# comment\n```\n")},
			c.file:          {Data: []byte(c.text)},
		})
		if err != nil {
			t.Fatal(err)
		}
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Before the first release, anyone could publish files at the project's address, and root would install them.
func TestArchitectureNoLinkToUnpublishedFiles(t *testing.T) {
	root := os.DirFS(repository)
	changelog, err := fs.ReadFile(root, "CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(changelog), "## 0.1.0 (unreleased)") {
		return
	}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md"} {
		pages, _ := fs.Glob(root, pattern) // the patterns are valid
		for _, page := range pages {
			text, err := fs.ReadFile(root, page)
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(text), "://"+module) {
				t.Errorf("%s links to %s, where nothing is published yet", page, module)
			}
		}
	}
}
