package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// outsideAddress is the address of the outside machine in every lab.
const outsideAddress = "10.77.0.5"

// build is a vzcluster binary with a lab of its own. It is driven only through its command line, because the API and
// the lab of another version may differ from ours.
type build struct {
	name   string // "ours" or "baseline"
	binary string
	criu   string // replaces the installed CRIU in its lab; may be empty
	via    string // the host that gets the commands

	loadProgram string   // a path that all machines of the lab share
	imported    []string // the templates in the current lab
}

func (v *build) labName() string { return "bench-" + v.name }

func (v *build) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, v.binary, args...)
	cmd.Env = append(os.Environ(),
		"VZCLUSTER_HOST=unix://"+filepath.Join(lab.DefaultDir, v.labName(), v.via, "agent.sock"))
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

// do runs a vzcluster command whose output is not needed.
func (v *build) do(ctx context.Context, args ...string) error {
	_, err := v.run(ctx, nil, args...)
	return err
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
	v.imported = nil
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	_, err := v.run(ctx, nil, "lab", "down", "--name", v.labName())
	return err
}

// exec runs a command on a machine of the lab and returns its standard output.
func (v *build) exec(ctx context.Context, machine string, command ...string) ([]byte, error) {
	return v.run(ctx, nil, v.on(machine, command...)...)
}

// in returns a function that runs commands in a container.
func (v *build) in(id int) containerRunner {
	return func(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
		return v.run(ctx, stdin, append([]string{"exec", strconv.Itoa(id), "--"}, args...)...)
	}
}

// load runs the load program on the outside machine.
func (v *build) load(ctx context.Context, args ...string) error {
	_, err := v.exec(ctx, lab.Outside, append([]string{v.loadProgram}, args...)...)
	return err
}

// waitForLoad waits until the load program at ADDRESS:PORT responds.
func (v *build) waitForLoad(ctx context.Context, at string) error {
	return waitWithin(ctx, copyTimeout, "the load program to answer", 100*time.Millisecond, func() (bool, error) {
		return v.load(ctx, "ask", at, "dirty", "0") == nil, ctx.Err()
	})
}

// timed runs a vzcluster command while nothing waits to be written, and returns its time in ms.
func (v *build) timed(ctx context.Context, args ...string) (float64, error) {
	unix.Sync()
	begin := time.Now()
	_, err := v.run(ctx, nil, args...)
	return ms(time.Since(begin)), err
}

// importTemplate builds a template unless it is cached, and imports it unless the lab has it.
func (v *build) importTemplate(ctx context.Context, name string) error {
	if slices.Contains(v.imported, name) {
		return nil
	}
	recipe := name
	if debianPackages[name] != nil {
		recipe = "debian-12"
	}
	file, err := template.Build(ctx, recipe, template.BuildOptions{Log: os.Stderr, Include: debianPackages[name]})
	if err != nil {
		return err
	}
	if err := v.do(ctx, "template", "import", name, file); err != nil {
		return err
	}
	v.imported = append(v.imported, name)
	return nil
}

// warm copies a template to hosts, by running an unmeasured container on each.
func (v *build) warm(ctx context.Context, name string, hosts ...string) error {
	err := v.importTemplate(ctx, name)
	for _, host := range hosts {
		if err == nil {
			err = v.runAll(ctx, []string{"run", "first", "--template", name, "--host", host}, destroyCommand("first"))
		}
	}
	return err
}

func destroyCommand(name string) []string { return []string{"destroy", "-y", "-f", "--now", name} }

// records collects the times that a command on the outside machine prints, until ctx is done. The command then ends at
// its next write.
func (v *build) records(ctx context.Context, command ...string) *series {
	return readRecords(ctx, func(out io.Writer) error {
		var errs bytes.Buffer
		cmd := v.command(ctx, v.on(lab.Outside, command...)...)
		cmd.Stdout = out
		cmd.Stderr = &errs
		cmd.WaitDelay = time.Second
		err := cmd.Run()
		return fmt.Errorf("%s ended (%v): %s", strings.Join(command, " "), err, errs.Bytes())
	})
}

// samples holds the measurements of each build, by its name.
type samples map[string][]float64

func (s samples) add(v *build, values ...float64) { s[v.name] = append(s[v.name], values...) }

func (s samples) compare(name string) result {
	return compare(name, s["ours"], s["baseline"])
}

// builds returns our build, and then the baseline if there is one. They have no labs yet.
func (o options) builds() []*build {
	all := []*build{{name: "ours", binary: o.binary, via: "host1", loadProgram: o.load}}
	if o.baseline != "" {
		all = append(all,
			&build{name: "baseline", binary: o.baseline, criu: o.baselineCRIU, via: "host1", loadProgram: o.load})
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
		sum, err := v.exec(ctx, "host1", "sha256sum", config.FindProgram("criu"))
		if err != nil {
			return nil, err
		}
		logf("%s: the checksum of CRIU is %.12s", v.name, sum)
	}
	return b.compared, nil
}
