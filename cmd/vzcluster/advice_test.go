package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/runtime/template"
)

var (
	quotedCommand = regexp.MustCompile("['`]vzcluster ([^'`]*)['`]")
	advice        = regexp.MustCompile(`(; |, or ).*`)
	anyFlag       = regexp.MustCompile(` --([a-z][a-z0-9-]*)`)
	recommended   = regexp.MustCompile(`\b(?:use|with|omit|raise|add|see) --([a-z][a-z0-9-]*)`)
)

// textOf returns the text of a string literal or a sum. It has a placeholder for every other operand.
func textOf(n ast.Node) string {
	if sum, ok := n.(*ast.BinaryExpr); ok {
		return textOf(sum.X) + textOf(sum.Y)
	}
	if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
		text, _ := strconv.Unquote(literal.Value)
		return text
	}
	return "%s"
}

// adviceFaults returns the flags in a node that command.Advisor cannot correct: one that no command has, and one
// that a quoted command lacks. In code that all commands share, the part of an error that says what failed must
// recommend no flag.
func adviceFaults(n ast.Node, all []*cli.Command, shared bool) (flags []string) {
	if call, ok := n.(*ast.CallExpr); ok && shared {
		name, _ := call.Fun.(*ast.SelectorExpr)
		for i, arg := range call.Args {
			isHint := name != nil && name.Sel.Name == "Errorf" && i == 1
			isError := name != nil && strings.Contains(" Errorf Refuse New ", " "+name.Sel.Name+" ")
			if isError && !isHint {
				flags = append(flags, recommended.FindAllString(advice.ReplaceAllString(textOf(arg), ""), -1)...)
			}
		}
	}
	for _, flag := range recommended.FindAllStringSubmatch(textOf(n), -1) {
		if shared && !command.HasFlag(all, flag[1]) {
			flags = append(flags, flag[0])
		}
	}
	for _, quoted := range quotedCommand.FindAllStringSubmatch(textOf(n), -1) {
		named := &cli.Command{Subcommands: all}
		for word := range strings.FieldsSeq(quoted[1]) {
			if sub := named.Command(word); sub != nil {
				named = sub
			}
		}
		for _, flag := range anyFlag.FindAllStringSubmatch(quoted[1], -1) {
			takesIt := named.Name == "exec" || strings.Contains(" help project context ", " "+flag[1]+" ")
			if !takesIt && !command.HasFlag([]*cli.Command{named}, flag[1]) {
				flags = append(flags, quoted[0])
			}
		}
	}
	return flags
}

func TestTextsRecommendFlagsOfTheirCommands(t *testing.T) {
	all := commands()
	err := filepath.WalkDir(repository, func(path string, _ fs.DirEntry, err error) error {
		if name := filepath.Base(path); name == "node_modules" || name == "testdata" || name == "out" {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		for n := range ast.Preorder(file) {
			for _, fault := range adviceFaults(n, all, !strings.HasPrefix(path, repository+"/cmd/")) {
				t.Errorf("%s: %s: name a command that has the flag, or put the advice after a semicolon", path, fault)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestAdviceFitsTheCommand(t *testing.T) {
	for _, c := range []struct{ args, hint, want string }{
		{"migrate web", "stop it, or migrate with --offline", "stop it, or migrate with --offline"},
		{"suspend web", "stop it, or migrate with --offline", "stop it"},
		{"start web", "use --wait-for-capacity, or add a host", "add a host"},
		{"start web", "choose the host with --host; or wait", "or wait"},
		{"start web", "raise --ram", "raise --ram (with 'vzcluster set')"},
		{"start web", "run 'vzcluster stop --force'", "run 'vzcluster stop --force'"},
		{"start web", "pack it with tar --xattrs", "pack it with tar --xattrs"},
	} {
		answers := map[api.Route]any{}
		for _, route := range []api.Route{api.RouteContainer, api.RouteAction, api.RouteMigrate} {
			answers[route] = api.Errorf(api.CodeRefused, c.hint, "it failed")
		}
		if r := newAgent(t, answers).Run(strings.Fields(c.args)...); !strings.HasSuffix(r.Stderr, "d; "+c.want+"\n") {
			t.Errorf("%s: got %q, want the advice %q", c.args, r.Stderr, c.want)
		}
	}
}

func TestUnknownTemplateListsRecipes(t *testing.T) {
	if want := ": " + strings.Join(template.Recipes(), ", "); !strings.HasSuffix(cluster.TemplateAdvice, want) {
		t.Errorf("cluster.TemplateAdvice must end with %q", want)
	}
}
