package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const (
	guestTemplate = "debian-13"

	// clientContainer runs the clients of all programs. It stays on clientHost, which also gets the commands.
	clientContainer = "client"
	clientHost      = "host1"
)

// testbed is a lab that is driven through the command line, as a user would.
type testbed struct {
	binary     string
	endpoint   string    // the agent of clientHost
	hosts      [2]string // the programs start on the first, and migrate between the two
	timeout    time.Duration
	packages   *packageCache
	unstable   *packageCache // nil unless a program needs it
	migrations int           // live migrations of each program
	down       func() error

	// shared is set if the hosts share this machine's kernel. Only that lab has the three hosts for a failover.
	shared *lab.Lab
}

func startSharedKernel(ctx context.Context, o options) (*testbed, error) {
	binary, err := filepath.Abs(o.binary)
	if err != nil {
		return nil, err
	}
	l, err := lab.Up(ctx, lab.Options{
		Name: fmt.Sprint("catalog", os.Getpid()), Hosts: 3, Binary: binary, CPUs: 32, RAM: 12 << 30, Disk: 200 << 30,
	})
	if err != nil {
		return nil, err
	}
	return &testbed{
		binary: binary, endpoint: l.Endpoint(clientHost), hosts: [2]string{"host2", "host3"},
		timeout: 3 * time.Minute, shared: l,
		down: func() error { return l.Down(context.WithoutCancel(ctx)) },
	}, nil
}

func startMachines(ctx context.Context, o options) (*testbed, error) {
	l, err := vm.Up(ctx, vm.Options{
		Hosts: 2, Binary: o.binary, Memory: 6 << 30, Suites: map[int]string{0: o.suite, 1: o.suite},
		Progress: func(step string) { log.Print("QEMU: ", step) },
	})
	if err != nil {
		return nil, err
	}
	return &testbed{
		binary: o.binary, endpoint: "unix://" + l.Machines()[0].Socket(), hosts: [2]string{"host2", clientHost},
		timeout: 10 * time.Minute, down: l.Down,
	}, nil
}

// runs reports whether this lab can take a program through a step.
func (b *testbed) runs(p program, s step) bool {
	if b.shared == nil {
		return s != failoverStep
	}
	return !slices.Contains(p.QEMUOnly, s)
}

// prepare imports the template, and creates the container for the clients of the programs.
func (b *testbed) prepare(ctx context.Context, programs []program) error {
	log.Print("preparing the template and the clients")
	archive, err := template.Build(ctx, guestTemplate, template.BuildOptions{Log: os.Stderr})
	if err != nil {
		return err
	}
	if err := b.do(ctx, "template", "import", guestTemplate, archive); err != nil {
		return err
	}
	// With an IPv6 source, the filter also passes the link-local packets of routing protocols.
	flags := []string{"--feature", "tun", "--allow-source", "2001:db8::2"}
	if _, err := b.create(ctx, clientContainer, clientHost, flags...); err != nil {
		return err
	}
	if b.packages, err = newPackageCache(ctx, b, ""); err != nil {
		return err
	}
	if slices.ContainsFunc(programs, func(p program) bool { return p.Unstable }) {
		if b.unstable, err = newPackageCache(ctx, b, "sid"); err != nil {
			return err
		}
	}
	packages := []string{"python3"}
	for _, p := range programs {
		packages = append(packages, p.ClientPackages...)
	}
	if err := b.packages.install(ctx, clientContainer, packages); err != nil {
		return err
	}
	_, err = b.shell(ctx, clientContainer, strings.NewReader(harness), "mkdir -p "+clientDir+"; cat >"+harnessPath)
	return err
}

// create creates a container and waits until it has booted. Later flags override earlier ones.
func (b *testbed) create(ctx context.Context, name, host string, flags ...string) (c api.Container, err error) {
	args := []string{"run", name, "--template", guestTemplate, "--host", host, "--ram", "1G", "--disk", "4G", "--wait"}
	if b.shared != nil {
		args = append(args, "--cpus", "2")
	} else {
		args = append(args, "--cpus", "0") // a machine has one CPU
	}
	args = append(args, "--timeout", b.timeout.String())
	err = b.decode(ctx, &c, append(args, flags...)...)
	return c, err
}

func (b *testbed) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, b.binary, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+b.endpoint)
	return cmd
}

// output runs a vzcluster command and returns its standard output. An error wraps exec.ExitError, and has the end of
// both outputs.
func (b *testbed) output(ctx context.Context, stdin io.Reader, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*b.timeout)
	defer cancel()
	var out, errs bytes.Buffer
	cmd := b.command(ctx, args...)
	cmd.Stdin = stdin
	cmd.Stdout = &out
	cmd.Stderr = &errs
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("vzcluster %s: %w: %s%s", strings.Join(args, " "), err, tail(&out), tail(&errs))
	}
	return out.String(), nil
}

func tail(output *bytes.Buffer) []byte { return output.Bytes()[max(0, output.Len()-3000):] }

func (b *testbed) do(ctx context.Context, args ...string) error {
	_, err := b.output(ctx, nil, args...)
	return err
}

// decode runs a vzcluster command and decodes its JSON output into result.
func (b *testbed) decode(ctx context.Context, result any, args ...string) error {
	out, err := b.output(ctx, nil, append(args, "-o", "json")...)
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(out), result)
}

// shell runs a script in a container, which stops at the first command that fails.
func (b *testbed) shell(ctx context.Context, container string, stdin io.Reader, script string) (string, error) {
	return b.output(ctx, stdin, "exec", container, "--", "sh", "-ec", script)
}

// send copies files from a directory of this machine to a directory of a container.
func (b *testbed) send(ctx context.Context, from string, names []string, container, to string) error {
	tar := exec.CommandContext(ctx, "tar", append([]string{"-c", "--owner=0", "--group=0", "-C", from}, names...)...)
	tar.Stderr = os.Stderr
	archive, err := tar.StdoutPipe()
	if err != nil {
		return err
	}
	if err := tar.Start(); err != nil {
		return err
	}
	_, err = b.shell(ctx, container, archive, fmt.Sprintf("mkdir -p %[1]s; tar -x -C %[1]s", to))
	archive.Close()
	if tarErr := tar.Wait(); err == nil && tarErr != nil {
		return fmt.Errorf("failed to read %s: %w", from, tarErr)
	}
	return err
}

// waitFor calls check until it returns nil. After the lab's timeout, it returns the last error.
func (b *testbed) waitFor(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(b.timeout)
	for {
		err := check()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(500 * time.Millisecond):
		}
	}
}
