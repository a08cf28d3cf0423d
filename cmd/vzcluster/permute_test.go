package main

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func TestPermute(t *testing.T) {
	for in, want := range map[string]string{
		"ls":                                   "ls --",
		"-o json ls":                           "--output=json ls --",
		"ls -o json":                           "--output=json ls --",
		"ls -ojson":                            "--output=json ls --",
		"ls --output=json -H unix:///x":        "--output=json --host=unix:///x ls --",
		"create 105 --ram 1G":                  "create --ram=1G -- 105",
		"create --ram=1G 105 --name web":       "create --ram=1G --name=web -- 105",
		"create web --host host2 -H unix:///x": "--host=unix:///x create --host=host2 -- web",
		"create --wait-for-room":               "create --wait-for-capacity --",
		"create -ram 1G":                       "create --ram=1G --",
		"host drain host3 -y --dry-run":        "host drain --yes --dry-run -- host3",
		"rm web -yf":                           "destroy --yes --force -- web",
		"exec -it web sh -c ls":                "exec --interactive --tty -- web sh -c ls",
		"exec web -- sh -o pipefail":           "exec -- web sh -o pipefail",
		"exec web -o json":                     "exec -- web -o json",
		"exec -e A=b=c -eD=e web env -- x":     "exec --env=A=b=c --env=D=e -- web env -- x",
		"exec -t=false web sh":                 "exec --tty=false -- web sh",
		"exec -- web sh":                       "exec -- web sh",
		"show -- -odd":                         "show -- -odd",
		"set web --label a=":                   "set --label=a= -- web",
		"set web --ram -1G":                    "set --ram=-1G -- web",
		"template import x -":                  "template import -- x -",
		"":                                     "",
		"--help":                               "--help",
		"create 105 --help":                    "create --help",
		"help create":                          "create --help",
		"host help drain":                      "host drain --help",
		"host -h":                              "host --help",
	} {
		got, err := command.Permute(clitest.NewEnv(nil, nil).App(commands()),
			append([]string{"vzcluster"}, strings.Fields(in)...))
		if err != nil || strings.Join(got[1:], " ") != want {
			t.Errorf("permute(%s)\n  %v %v, want\n  %s", in, got, err, want)
		}
	}
}

func TestPermuteRefuses(t *testing.T) {
	for in, want := range map[string]string{
		"lss":        `unknown command "lss" (did you mean "ls"?); see 'vzcluster --help'`,
		"wake host1": `unknown command "wake" (did you mean "host wake"?); see 'vzcluster --help'`,
		"frobnicate": `unknown command "frobnicate"; see 'vzcluster --help'`,
		"host": `missing subcommand; use one of: ` +
			`list, show, cordon, activate, drain, reconnect, set, park, wake, leave; see 'vzcluster host --help'`,
		"host dran x":       `unknown command "dran" (did you mean "drain"?); see 'vzcluster host --help'`,
		"create --rma 1G":   `unknown flag --rma (did you mean --ram?); see 'vzcluster create --help'`,
		"create -ab":        `unknown flag -ab; see 'vzcluster create --help'`,
		"exec -tx web":      `unknown flag -x; see 'vzcluster exec --help'`,
		"create 105 --ram":  `flag --ram needs a value; see 'vzcluster create --help'`,
		"--wide ls":         `unknown flag --wide; see 'vzcluster --help'`,
		"ls --ram 1G":       `unknown flag --ram; see 'vzcluster ls --help'`,
		"destroy web --yse": `unknown flag --yse (did you mean --yes?); see 'vzcluster destroy --help'`,
	} {
		_, err := command.Permute(clitest.NewEnv(nil, nil).App(commands()),
			append([]string{"vzcluster"}, strings.Fields(in)...))
		if err == nil || err.Error() != want {
			t.Errorf("permute(%s)\n  %v, want\n  %s", in, err, want)
		}
	}
}
