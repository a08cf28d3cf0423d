package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// outsideAddress is the address of the outside machine in every lab.
const outsideAddress = "10.77.0.5"

// build is a vzcluster binary with a lab of its own. It is driven only through its command line, because the API and
// the lab of another version may differ from ours.
type build struct {
	name   string // "ours" or "baseline"
	binary string
	criu   string // replaces the installed CRIU in its lab; may be empty
	via    string // the host that gets the commands; empty: host1
}

func (v *build) labName() string { return labName + "-" + v.name }

func (v *build) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, v.binary, args...)
	cmd.Env = append(os.Environ(),
		"VZCLUSTER_HOST=unix://"+filepath.Join(lab.DefaultDir, v.labName(), cmp.Or(v.via, "host1"), "agent.sock"))
	return cmd
}

// run runs a vzcluster command and returns its standard output.
func (v *build) run(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	var errs bytes.Buffer
	cmd := v.command(ctx, args...)
	cmd.Stdin = stdin
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("%s: vzcluster %s: %w: %s", v.name, strings.Join(args, " "), err,
			bytes.TrimSpace(errs.Bytes()))
	}
	return out, nil
}

// runAll runs vzcluster commands in sequence.
func (v *build) runAll(ctx context.Context, commands ...[]string) error {
	for _, args := range commands {
		if _, err := v.run(ctx, nil, args...); err != nil {
			return err
		}
	}
	return nil
}

// decode runs a vzcluster command and decodes its JSON output into result.
func (v *build) decode(ctx context.Context, result any, args ...string) error {
	out, err := v.run(ctx, nil, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal(out, result)
}

// on returns the arguments that run a command on a machine of the lab.
func (v *build) on(machine string, command ...string) []string {
	return append([]string{"lab", "exec", "--name", v.labName(), machine, "--"}, command...)
}

// install copies a program to path. where holds the arguments that run a command in a container or on a machine.
func (v *build) install(ctx context.Context, program, path string, where ...string) error {
	f, err := os.Open(program)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = v.run(ctx, f, append(where, "sh", "-c", `cat >"$0" && chmod 755 "$0"`, path)...)
	return err
}

// up creates the lab, after removing one that a killed run left behind. Flags are for `lab up`.
func (v *build) up(ctx context.Context, hosts int, flags ...string) error {
	_ = v.down() // fails if there is none
	args := []string{
		"lab", "up", "--name", v.labName(), "--hosts", strconv.Itoa(hosts), "--host-ram", "16G", "--host-disk", "100G",
	}
	args = append(args, flags...)
	if v.criu == "" {
		_, err := v.run(ctx, nil, args...)
		return err
	}
	// The lab's hosts inherit the mount. Their agents may be too old to have any other way to choose a CRIU.
	const script = `mount --bind "$0" "$1" && shift && exec "$@"`
	installed := config.FindProgram("criu")
	unshare := []string{"--mount", "--propagation", "private", "sh", "-c", script, v.criu, installed, v.binary}
	if out, err := exec.CommandContext(ctx, "unshare", append(unshare, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: failed to create a lab with the CRIU %s: %w: %s", v.name, v.criu, err, out)
	}
	return nil
}

func (v *build) down() error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	_, err := v.run(ctx, nil, "lab", "down", "--name", v.labName())
	return err
}

func (v *build) importTemplate(ctx context.Context, name string) error {
	file, err := buildTemplate(ctx, name)
	if err == nil {
		_, err = v.run(ctx, nil, "template", "import", name, file)
	}
	return err
}

// records collects the times that a command on the outside machine prints, until ctx is done. The command then ends at
// its next write.
func (v *build) records(ctx context.Context, command ...string) *series {
	return readRecords(ctx, func(out io.Writer) error {
		var errs bytes.Buffer
		cmd := v.command(ctx, v.on(lab.Outside, command...)...)
		cmd.Stdout = out
		cmd.Stderr = &errs
		cmd.WaitDelay = migrationInterval
		err := cmd.Run()
		return fmt.Errorf("%s ended (%v): %s", strings.Join(command, " "), err, errs.Bytes())
	})
}

// samples holds the measurements of each build, by its name.
type samples map[string][]float64

func (s samples) add(v *build, value float64) { s[v.name] = append(s[v.name], value) }

// compare sets no goal, because the baseline may be any binary.
func (s samples) compare(name string) result {
	return compare(name, s["ours"], s["baseline"], nil)
}

// builds returns our build, and then the baseline if there is one. They have no labs yet.
func (o options) builds() []*build {
	all := []*build{{name: "ours", binary: o.binary}}
	if o.baseline != "" {
		all = append(all, &build{name: "baseline", binary: o.baseline, criu: o.baselineCRIU})
	}
	return all
}

// builds returns the builds of the options, each with a new lab of that many hosts.
func (b *bench) builds(ctx context.Context, hosts int, flags ...string) ([]*build, error) {
	for _, v := range b.options.builds() {
		if err := v.up(ctx, hosts, flags...); err != nil {
			return nil, err
		}
		b.compared = append(b.compared, v)
		sum, err := v.run(ctx, nil, v.on("host1", "sha256sum", config.FindProgram("criu"))...)
		if err != nil {
			return nil, err
		}
		b.logf("%s: the checksum of CRIU is %.12s", v.name, sum)
		for name, path := range map[string]string{"load": outsideLoad, "stamp": outsideStamp} {
			program, err := b.buildProgram(ctx, name)
			if err == nil {
				err = v.install(ctx, program, path, v.on(lab.Outside)...)
			}
			if err != nil {
				return nil, err
			}
		}
	}
	return b.compared, nil
}
