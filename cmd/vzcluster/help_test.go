package main

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/help"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/vzctl"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var update = flag.Bool("update", false, "rewrite docs/commands.md")

func model() *help.Command { return help.Describe(clitest.NewEnv(nil, nil).App(commands())) }

// eachCommand calls do for every visible command, with the words that select it.
func eachCommand(list []*cli.Command, parents []string, do func(words []string, c *cli.Command)) {
	for _, c := range list {
		if !c.Hidden {
			words := append(slices.Clip(parents), c.Name)
			do(words, c)
			eachCommand(c.Subcommands, words, do)
		}
	}
}

func checkWidth(t *testing.T, what, text string) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if n := utf8.RuneCountInString(line); n > 80 || strings.Contains(line, "\t") {
			t.Errorf("%s: a line has %d columns or a tab: %q", what, n, line)
		}
	}
}

func TestEveryHelpScreen(t *testing.T) {
	f, program := newAgent(t, nil), model()
	checkWidth(t, "help", f.Run("help").Stdout)
	all := f.Run("help", "--all").Stdout
	checkWidth(t, "help --all", all)
	eachCommand(commands(), nil, func(words []string, c *cli.Command) {
		what, text := strings.Join(words, " "), program.Find(words...).Text()
		checkWidth(t, what, text)
		parent := all
		if len(words) > 1 {
			parent = program.Find(words[:len(words)-1]...).Text()
		}
		if c.Usage == "" || !strings.Contains(parent, "\n  "+c.Name+" ") {
			t.Errorf("%s has no summary, or its parent does not list it", what)
		}
		shown := strings.Fields(strings.ReplaceAll(text, ",", " "))
		for _, option := range c.VisibleFlags() {
			if name := option.Names()[0]; !slices.Contains(shown, "--"+name) && !slices.Contains(shown, "-"+name) {
				t.Errorf("%s: the help lacks --%s", what, name)
			}
		}
	})
}

func TestOpenVZHelpFits(t *testing.T) {
	for _, tool := range []string{"vzctl", "vzlist", "vzmigrate", "vzsplit", "vzcfgscale", "vzcfgvalidate"} {
		var out strings.Builder
		vzctl.Run(t.Context(), tool, []string{"--help"}, vzctl.Env{Stdout: &out, Stderr: &out})
		checkWidth(t, tool, out.String())
	}
}

func TestHelp(t *testing.T) {
	f := newAgent(t, nil)
	for args, want := range map[string]string{
		"":                  "vzcluster help --all",
		"--help":            "vzcluster help --all",
		"help":              "vzcluster help --all",
		"help --all":        "Global flags:",
		"--help --all":      "Global flags:",
		"create --help":     "Common flags:\n",
		"help host drain":   "Usage: vzcluster host drain [FLAGS] HOST\n",
		"help rm":           "Usage: vzcluster destroy ",
		"host --help":       "Commands:\n  list ",
		"template build -h": "--include PACKAGES",
		"settings set -h":   "(default: unchanged)",
		"stop -h":           "-l, --selector KEY[=VALUE]",
	} {
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || !strings.Contains(r.Stdout, want) {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
	if r := f.Run("exec", "web", "--help"); strings.Contains(r.Stdout, "Usage") {
		t.Error("exec web --help shows our help, but the flag belongs to the container")
	}
	for _, args := range []string{"help nonsense", "help host nonsense", "help complete"} {
		if r := f.Run(strings.Fields(args)...); r.Code != 2 || r.Stdout != "" {
			t.Errorf("%s: %+v, want a usage error", args, r)
		}
	}
}

func TestFirstHelpScreen(t *testing.T) {
	program := model()
	if lines := strings.Count(program.Overview(), "\n"); lines > 24 {
		t.Errorf("the first screen has %d lines, which do not fit a terminal", lines)
	}
	for _, s := range help.FirstScreen() {
		for _, name := range s.Names {
			if c := program.Find(name); c == nil || len(c.Examples) == 0 {
				t.Errorf("%s is on the first screen, but does not exist or has no example", name)
			}
		}
	}
}

// TestFlagGroups finds names in the groups that no command has, and long lists of flags without groups.
func TestFlagGroups(t *testing.T) {
	const longestList = 12
	used := map[string]bool{}
	eachCommand(commands(), nil, func(words []string, c *cli.Command) {
		for _, s := range help.FlagGroups(strings.Join(words, " ")) {
			for _, name := range s.Names {
				key := s.Title + ": --" + name
				used[key] = used[key] ||
					slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == name })
			}
		}
	})
	for key, ok := range used {
		if !ok {
			t.Errorf("internal/help/guide.go names a flag that does not exist: %s", key)
		}
	}
	for _, c := range model().All() {
		for _, g := range c.Groups {
			if len(g.Flags) > longestList {
				t.Errorf("%s lists %d flags under %q; group them in internal/help/guide.go", c.Path, len(g.Flags),
					g.Title)
			}
		}
	}
}

func TestReference(t *testing.T) {
	file := filepath.Join(repository, "docs/commands.md")
	r := newAgent(t, nil).Run("docs", "reference")
	if r.Code != 0 {
		t.Fatalf("%+v", r)
	}
	if *update {
		if err := os.WriteFile(file, []byte(r.Stdout), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if stored, err := os.ReadFile(file); err != nil || string(stored) != r.Stdout {
		t.Error("docs/commands.md is out of date; run: go test ./cmd/vzcluster -run TestReference -update")
	}
}

func writeManPages(t *testing.T, epoch string) (string, clitest.Result) {
	dir := filepath.Join(t.TempDir(), "man1")
	return dir, newAgent(t, nil).RunWith(func(e *command.Env) {
		e.Getenv = func(name string) string { return map[string]string{"SOURCE_DATE_EPOCH": epoch}[name] }
	}, "", "docs", "man", dir)
}

func TestManPagesHaveTheSourceDate(t *testing.T) {
	dir, r := writeManPages(t, "1700000000")
	if page, err := os.ReadFile(filepath.Join(dir, "vzcluster-host-drain.1")); err != nil ||
		!strings.Contains(string(page), " 2023-11-14 ") {
		t.Errorf("%+v, %v: %s", r, err, page)
	}
	if _, r := writeManPages(t, "yesterday"); r.Code != 1 || !strings.Contains(r.Stderr, "SOURCE_DATE_EPOCH") {
		t.Errorf("with an invalid date: %+v", r)
	}
}

func TestManPagesFormatWithoutWarnings(t *testing.T) {
	testenv.NeedPrograms(t, "groff")
	dir, r := writeManPages(t, "")
	pages, _ := filepath.Glob(filepath.Join(dir, "*.1"))
	if want := len(model().All()); len(pages) != want {
		t.Fatalf("got %d pages, want %d: %+v", len(pages), want, r)
	}
	var warnings strings.Builder
	groff := exec.Command("groff", append([]string{"-man", "-ww", "-Tutf8", "-P-cbou", "-rLL=78n"}, pages...)...)
	groff.Stderr = &warnings
	out, err := groff.Output()
	if err != nil || warnings.Len() > 0 {
		t.Errorf("%v: %s", err, &warnings)
	}
	checkWidth(t, "man pages", string(out))
	if want := `eval "$(vzcluster completion bash)"`; !strings.Contains(string(out), want) {
		t.Errorf("the pages lack the example %s", want)
	}
}
