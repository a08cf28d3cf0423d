// Package vzctl emulates the OpenVZ tools vzctl, vzlist, vzmigrate and some smaller ones, with their commands, options,
// messages and exit codes. vzcluster acts as one of them when it is run under that name. The package only translates
// commands into API requests.
//
// The one rule for callers: an OpenVZ option that the cluster cannot honor produces a warning or an error, and is never
// silently ignored.
package vzctl

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
)

// Env holds a tool's streams and external dependencies.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Version        string
	Connect        func() (*client.Client, error)
	// Import creates a container from a directory or an archive, with the settings in the file config or, if that is
	// empty, in the source. It calls change with those settings. The container's Notes say what was not imported.
	Import func(ctx context.Context, cl *client.Client, source, config string,
		change func(*api.CreateRequest) error) (api.Container, error)
	// Hash hashes a password in the format of crypt(5).
	Hash func(password string) (string, error)
	// Session runs a command in a container with the caller's streams or terminal, and returns its exit code.
	Session func(ctx context.Context, cl *client.Client, ct string, x api.Exec) (int, error)
	// WaitBooted waits until a running container has finished booting.
	WaitBooted func(ctx context.Context, cl *client.Client, ct string, wait time.Duration) error
	// Console prints a container's boot log and attaches to its console until the user detaches.
	Console func(ctx context.Context, cl *client.Client, ct string) error
	// FitAdvice removes the advice from an error's text that needs a flag which is not in the help. It may be nil.
	FitAdvice func(text, help string) string
}

func tools() map[string]func(context.Context, *tool, []string) error {
	return map[string]func(context.Context, *tool, []string) error{
		"vzctl": vzctl, "vzlist": vzlist, "vzmigrate": vzmigrate, "vznetstat": vznetstat,
		"vzsplit": vzsplit, "vzcfgscale": vzcfgscale, "vzcfgvalidate": vzcfgvalidate,
	}
}

// Tool returns the name of the tool that a program path refers to, or "".
func Tool(program string) string {
	name := filepath.Base(program)
	if tools()[name] != nil {
		return name
	}
	return ""
}

// Run runs one of the tools and returns its exit code.
func Run(ctx context.Context, name string, args []string, env Env) int {
	t := &tool{Env: env}
	err := tools()[name](ctx, t, args)
	if t.cl != nil {
		t.cl.Close()
		if t.cl.Stale() {
			t.warn(client.StaleWarning)
		}
	}
	if err == nil {
		return 0
	}
	text := err.Error()
	if env.FitAdvice != nil {
		help := map[string]string{"vzctl": usage, "vzlist": listUsage, "vzmigrate": migrateSynopsis}[name]
		text = env.FitAdvice(text, help)
	}
	if text != "" {
		t.warn("%s", text)
	}
	return exitCode(err, codeSystem)
}

// tool holds the state of one invocation.
type tool struct {
	Env
	quiet   bool
	verbose int
	cl      *client.Client
}

// printf prints a progress line to stdout, as vzctl does, unless --quiet is set.
func (t *tool) printf(format string, args ...any) {
	if !t.quiet {
		fmt.Fprintln(t.Stdout, api.PrintableLines(fmt.Sprintf(format, args...)))
	}
}

// warn prints a line to stderr, unless --quiet is set.
func (t *tool) warn(format string, args ...any) {
	if !t.quiet {
		fmt.Fprintln(t.Stderr, api.PrintableLines(fmt.Sprintf(format, args...)))
	}
}

func (t *tool) warnAll(lines []string) {
	for _, l := range lines {
		t.warn("%s", l)
	}
}

// client returns the API client, and creates it on first use.
func (t *tool) client() (*client.Client, error) {
	if t.cl == nil {
		cl, err := t.Connect()
		if err != nil {
			return nil, fail(codeSystem, "%v", err)
		}
		t.cl = cl
	}
	return t.cl, nil
}

// verb is a vzctl command. ct is the CTID or name as the user typed it.
type verb func(ctx context.Context, ct string, args []string) error

func (t *tool) verb(name string) verb {
	return map[string]verb{
		"create": t.create, "import": t.importCT, "set": t.set, "destroy": t.destroy, "delete": t.destroy,
		"status":  t.status,
		"suspend": t.suspend, "chkpnt": t.suspend, "resume": t.resume, "restore": t.resume,
		"snapshot": t.snapshot, "snapshot-switch": t.snapshotSwitch, "snapshot-delete": t.snapshotDelete,
		"snapshot-list":  t.snapshotList,
		"snapshot-mount": t.snapshotMount, "snapshot-umount": t.snapshotUmount, "mount": t.mount, "umount": t.umount,
		"start": t.start, "stop": t.stop, "restart": t.restart,
		"exec": t.exec, "exec2": t.exec2, "exec3": t.exec2, "enter": t.enter, "console": t.console,
		"runscript": t.runscript,
		"quotaon":   t.quota, "quotaoff": t.quota, "quotainit": t.quota, "convert": t.ploop, "compact": t.ploop,
	}[name]
}

func vzctl(ctx context.Context, t *tool, args []string) error {
	for len(args) > 0 && strings.HasPrefix(args[0], "--") {
		switch args[0] {
		case "--verbose":
			t.verbose++
		case "--quiet":
			t.quiet = true
		case "--skiplock":
			t.warn("Warning: --skiplock is ignored: a container stays locked while an operation is in progress")
		case "--version":
			t.printf("vzctl version %s (vzcluster)", t.Version)
			return nil
		case "--help":
			fmt.Fprint(t.Stdout, usage)
			return nil
		default:
			return fail(codeSyntax, "Bad command: %s", args[0])
		}
		args = args[1:]
	}
	if len(args) == 0 {
		fmt.Fprint(t.Stderr, usage)
		return &failure{code: codeSyntax}
	}
	do := t.verb(args[0])
	switch {
	case do == nil:
		return fail(codeSyntax, "Bad command: %s", args[0])
	case len(args) < 2:
		return fail(codeValue, "CT ID missing")
	case args[1] == "0":
		return fail(codeValue, "The host (CT0) has no settings; specify a container")
	}
	if n, err := strconv.Atoi(args[1]); err == nil && n < 0 {
		return fail(codeValue, "Bad CT ID %s", args[1])
	}
	return do(ctx, args[1], args[2:])
}

// find returns a container by CTID or name.
func (t *tool) find(ctx context.Context, ct string) (api.Container, error) {
	cl, err := t.client()
	if err != nil {
		return api.Container{}, err
	}
	c, err := cl.Container(ctx, ct)
	if err == nil {
		return c, nil
	}
	if api.CodeOf(err) == api.CodeNotFound {
		if _, bad := strconv.Atoi(ct); bad != nil {
			return c, fail(codeValue, "Bad CT ID %s", ct)
		}
		return c, fail(codeNoConfig, "Container config file does not exist")
	}
	return c, classify(err, codeSystem)
}

func id(c api.Container) string { return strconv.Itoa(c.ID) }

// addressesOf returns a container's addresses without their prefix lengths.
func addressesOf(c api.Container) []string {
	var ips []string
	for _, a := range c.Addresses {
		ip, _, _ := strings.Cut(a, "/")
		ips = append(ips, ip)
	}
	return ips
}

const usage = `vzctl runs OpenVZ commands on a vzcluster cluster.

vzctl [--quiet | --verbose] <command> <ctid | name> [options]

vzctl create <ctid> [--ostemplate <name>] [--config <name>] [--hostname <name>]
   [--name <name>] [--ipadd <addr>] [--ram <size>] [--swap <size>] ...
vzctl import <ctid> <private area | tar archive | vzdump archive>
   [--config <file>] [create options]
vzctl start <ctid> [--wait]
vzctl stop <ctid> [--fast]
vzctl restart <ctid> [--wait] [--fast]
vzctl suspend | resume | destroy | status <ctid>
vzctl snapshot <ctid> [--id <uuid>] [--name <name>] [--description <text>]
   [--skip-suspend]
vzctl snapshot-switch <ctid> --id <uuid> [--must-resume]
vzctl snapshot-delete <ctid> --id <uuid>
vzctl snapshot-mount | snapshot-umount <ctid> --id <uuid>
vzctl mount | umount <ctid>
vzctl snapshot-list <ctid> [-H] [-o field[,field...]] [--id <uuid>]
vzctl exec | exec2 <ctid> <command> [arg ...]
vzctl enter <ctid> [--exec <command> [arg ...]]
vzctl console <ctid>
vzctl runscript <ctid> <script>
vzctl set <ctid> [--save] [--ram <size>] [--swap <size>] [--cpuunits <N>]
   [--cpulimit <percent>] [--cpus <N>] [--diskspace <size>]
   [--cpumask <cpus>] [--nodemask <nodes>] [--numproc <N>] [--ioprio <0-7>]
   [--iolimit <MB/s>] [--iopslimit <N>]
   [--hostname <name>] [--name <name>] [--description <text>]
   [--userpasswd <user>:<password>] [--onboot yes|no] [--bootorder <N>]
   [--ipadd <addr>] [--ipdel <addr>|all] [--netif_add <name>[,,,,<network>]]
   [--netif_del <name>|all] [--nameserver <addr>|inherit]
   [--searchdomain <name>]
   [--features nesting|tun|fuse:on|off] [--devnodes <device>:rw|none]
   [--applyconfig <name>]

Sizes take a suffix: B K M G T, or P for pages of 4 KiB. Unsupported OpenVZ
options are ignored with a warning.
`
