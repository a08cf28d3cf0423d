package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

const repository = "../.."

var markdownCode = regexp.MustCompile("(?ms)^ *```.*?^ *```")

var (
	// invocation matches the program where a shell expects a command.
	invocation = regexp.MustCompile(
		`(?:^|[|;&(]|\bdo |\bthen |\bssh \S+ )\s*(?:\$ |sudo |\w+=\S* )*(?:\S*bin/)?vzcluster `,
	)
	// shellWord matches the next word of a command. It does not match an operator, a redirection or a comment.
	shellWord = regexp.MustCompile(`^\s*((?:'[^']*'|"[^"]*"|\$\([^)]*\)|\\.|[^\s'"|;&()<>#\\])+)`)
	// redirectedStream matches the number in 2>&1.
	redirectedStream = regexp.MustCompile(` \d>`)
)

// invocations returns the arguments of each vzcluster command in a shell script.
func invocations(script string) (all [][]string) {
	script = redirectedStream.ReplaceAllString(strings.ReplaceAll(script, "\\\n", " "), " >")
	for line := range strings.Lines(script) {
		for _, at := range invocation.FindAllStringIndex(line, -1) {
			args, rest := []string{"vzcluster"}, line[at[1]:]
			if strings.HasPrefix(rest, "= ") { // an assignment in Terraform's language
				continue
			}
			for m := shellWord.FindStringSubmatch(rest); m != nil; m = shellWord.FindStringSubmatch(rest) {
				args, rest = append(args, strings.NewReplacer(`"`, "", "'", "").Replace(m[1])), rest[len(m[0]):]
			}
			all = append(all, args)
		}
	}
	return all
}

// parseOnly parses a command line with the real commands and flags, and compares its arguments with the command's
// synopsis. It runs no action.
func parseOnly(t *testing.T, args []string) error {
	if tool, _ := openVZTool(args); tool != "" {
		return nil
	}
	list := commands()
	disarm(list)
	var stderr strings.Builder
	if code := clitest.NewEnv(io.Discard, &stderr).Run(t.Context(), list, args); code != 0 {
		return fmt.Errorf("%s: %s", strings.Join(args, " "), strings.TrimSpace(stderr.String()))
	}
	return nil
}

func disarm(list []*cli.Command) {
	for _, c := range list {
		disarm(c.Subcommands)
		c.Before, c.After = nil, nil
		if c.Action != nil {
			c.Action = checkSynopsis
		}
	}
}

func checkSynopsis(c *cli.Context) error {
	synopsis, _, _ := strings.Cut(c.Command.ArgsUsage, " | ")
	synopsis = strings.TrimSuffix(synopsis, " [-- COMMAND...]") // these words become flags
	least, most := 0, len(strings.Fields(synopsis))
	for word := range strings.FieldsSeq(synopsis) {
		if !strings.HasPrefix(word, "[") && !(strings.HasPrefix(word, "CT") && command.HasSelector(c)) {
			least++
		}
	}
	if strings.Contains(synopsis, "...") {
		most = -1
	}
	return command.CheckArgs(c, least, most)
}

func TestExamplesParse(t *testing.T) {
	for _, c := range model().All() {
		for _, example := range c.Examples {
			found := invocations(example)
			if len(found) == 0 && strings.Contains(example, "vzcluster ") {
				t.Errorf("%s: found no command in the example %q", c.Path, example)
			}
			for _, args := range found {
				if err := parseOnly(t, args); err != nil {
					t.Errorf("example of %s: %v", c.Path, err)
				}
			}
		}
	}
}

func TestDocumentedCommandsParse(t *testing.T) {
	files, _ := filepath.Glob(filepath.Join(repository, "docs/*.md"))
	checked := 0
	for _, file := range append(files, filepath.Join(repository, "README.md")) {
		if filepath.Base(file) == "commands.md" { // has synopses; TestExamplesParse covers its examples
			continue
		}
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, args := range invocations(strings.Join(markdownCode.FindAllString(string(text), -1), "\n")) {
			checked++
			if err := parseOnly(t, args); err != nil {
				t.Errorf("%s: %v", filepath.Base(file), err)
			}
		}
	}
	if t.Logf("checked %d commands", checked); checked < 100 {
		t.Error("most commands of the documents were not found")
	}
}

func TestCommandCheckCanFail(t *testing.T) {
	for script, want := range map[string]string{
		"vzcluster ls -o json 2>&1 | jq . # vzcluster lss": "",
		"vzcluster exec web -- sh -c 'a; b --c'":           "",
		"$ sudo vzcluster lss":                             "unknown command",
		"vzcluster run web \\\n  --rma 1G":                 "unknown flag --rma",
		`eval "$(vzcluster lab evn)"`:                      "unknown command",
		"true && A=1 vzcluster lab up --hosts x":           "invalid number",
		"vzcluster show web db":                            "unexpected argument",
		"vzcluster host drain":                             "missing argument",
	} {
		found := invocations(script)
		if len(found) != 1 {
			t.Errorf("%q: found %q", script, found)
		} else if err := parseOnly(t, found[0]); (err == nil) != (want == "") ||
			err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", script, err, want)
		}
	}
}
