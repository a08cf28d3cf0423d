package main

import (
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func permute(app *cli.App, line string) (string, error) {
	got, err := command.Permute(app, append([]string{"vzcluster"}, strings.Fields(line)...))
	return strings.Join(got, " "), err
}

func TestWordsOfOtherTools(t *testing.T) {
	app := clitest.NewEnv(nil, nil).App(commands())
	for theirs, ours := range map[string]string{
		"delete web": "destroy web", "delete pod web": "destroy web", "container rm -f web": "destroy -f web",
		"inspect web": "show web", "describe web": "show web", "describe pod web": "show web",
		"describe node":       "show node",
		"describe node host1": "host show host1", "info": "status", "info web": "show web",
		"get all": "ls", "get pods -A": "ls --project=", "get po -n shop": "ls --project shop",
		"get nodes -o wide":  "host ls -o wide",
		"list --format json": "ls -o json", "ps --no-trunc": "ls -o wide", "port web": "ls -c name,ports web",
		"launch web": "run web", "launch alpine web --target host2": "run --host host2 --template alpine web",
		"run web --image alpine -m 2g -p 8080:80":   "run web --template alpine --ram 2g --publish 8080:80",
		"run -dp80:80 -v data:/a -v /srv:/b -l a=b": "run --publish 80:80 --volume data:/a --bind /srv:/b --label a=b",
		"update --memory=2Gi -l a=b":                "set --ram 2Gi --selector a=b",
		"snapshot create web --memory":              "snapshot create web --memory",
		"move web host2":                            "migrate web host2",
		"move --target host2 web":                   "migrate web host2",
		"copy web b":                                "clone web b",
		"kill web":                                  "stop -f web", "stop -t 5 web": "stop --grace 5 web",
		"pause web":   "suspend web",
		"unpause web": "resume web",
		"uncordon h":  "host activate h", "host uncordon h": "host activate h", "host undrain h": "host activate h",
		"node uncordon h": "host activate h", "drain h --ignore-daemonsets -n": "host drain h --dry-run",
		"cluster evacuate h": "host drain h", "cluster list": "host list", "top nodes": "host ls --usage",
		"top web":       "top web",
		"restore web s": "snapshot switch web s", "snapshot restore web s": "snapshot switch web s",
		"images": "template ls", "image ls": "template ls", "image delete a": "template rm a", "rmi a": "template rm a",
		"volume delete a": "volume rm a", "volume inspect a": "volume show a", "network inspect a": "network show a",
		"storage volume list": "volume ls", "volume resize a -1G": "volume resize -- a -1G",
		"user add a":            "user create a",
		"exec web -it -- sh -l": "exec -it web sh -l", "exec web --cwd /a -- ls": "exec -w /a web ls",
		"exec web -u app rm -i -- x": "exec -u app web rm -i -- x",
		"exec --all ls -l -- x":      "exec --all -- ls -l -- x", "logs -fn 5 web": "logs --follow --tail 5 web",
		"describe pod/a": "show a", "delete pod/a pods/b": "destroy a b", "exec pod/a -- ls pod/b": "exec a ls pod/b",
		"logs pod/a":      "logs a",
		"describe node/h": "host show h", "get node/h node/i": "host ls h i", "drain node/h": "host drain h",
		"move pod/a node/h":                   "migrate a h",
		"apply --filename - --dry-run=client": "apply -f - --dry-run=true", "help delete": "help destroy",
	} {
		got, err := permute(app, theirs)
		if want, wantErr := permute(app, ours); err != nil || wantErr != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q, %v", theirs, got, err, want, wantErr)
		}
	}
	for line, kept := range map[string]string{
		"exec a ls pod/b": " pod/b", "show node/a": " node/a", "destroy -f shop/a": " shop/a",
	} {
		if got, err := permute(app, line); err != nil || !strings.HasSuffix(got, kept) {
			t.Errorf("%s: got %q, %v", line, got, err)
		}
	}
	for theirs, advice := range map[string]string{
		"describe web shop": "--description", "restore web": "trash restore", "run alpine sh": "vzcluster exec",
		"init alpine web": "vzcluster create", "status web": "vzcluster show",
		"config set web limits.memory=2G": "--ram",
		"run -it alpine":                  "vzcluster enter", "run --ephemeral web": "--rm",
		"pull alpine": "template import", "file push a web/a": "vzcluster cp", "delete node host1": "host leave",
		"trash rm web": "trash empty", "ps -f name=web": "-l KEY=VALUE", "stop --stateful web": "suspend",
		"run -d=false web": "takes no value", "snapshot web s": "snapshot create CT", "delete node/h": "host leave",
		"delete -f m.yaml -y": "name the containers", "delete -f -": "name the containers",
		"delete --filename m": "name the containers",
		"create -f m.yaml":    "apply -f", "run -d --name a -h myhost busybox": "--hostname",
		"set web -h=b": "--hostname",
	} {
		if got, err := permute(app, theirs); api.CodeOf(err) != api.CodeUsage ||
			!strings.Contains(err.Error(), advice) {
			t.Errorf("%s: got %q, %v; want an error with %q", theirs, got, err, advice)
		}
	}
}

// No hint leads from a negated command or flag to the command or flag itself, or the other way round.
func TestHintsAreNoOpposites(t *testing.T) {
	check := func(names []string) {
		for _, name := range names {
			for _, prefix := range []string{"un", "u", "de", "dis", "re", "no", "no-"} {
				bare, negated := strings.CutPrefix(name, prefix)
				if command.Suggest(prefix+name, names) == name && prefix[0] != name[0] ||
					negated && len(prefix) > 1 && command.Suggest(bare, names) == name {
					t.Errorf("%s is suggested with or without the prefix %s", name, prefix)
				}
			}
		}
	}
	namesOf := func(list []*cli.Command) (names []string) {
		for _, c := range list {
			names = append(names, c.Name)
		}
		return names
	}
	check(namesOf(commands()))
	eachCommand(commands(), nil, func(_ []string, c *cli.Command) {
		check(namesOf(c.Subcommands))
		check(view.Strings(c.Flags, func(f cli.Flag) string { return f.Names()[0] }))
	})
	names := append(namesOf(commands()), "now", "force")
	for word, want := range map[string]string{
		"destory": "destroy", "stpo": "stop", "strat": "start", "migarte": "migrate", "restrat": "restart",
		"restore": "", "stap": "", "step": "", "des": "", "no": "", "new": "", "install": "", "delete": "",
		"unsuspend": "",
		"deploy":    "", "redestroy": "", "reset": "", "forge": "",
	} {
		if got := command.Suggest(word, names); got != want {
			t.Errorf("%s: got the hint %q, want %q", word, got, want)
		}
	}
}
