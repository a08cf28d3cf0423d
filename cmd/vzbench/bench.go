package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// labName is the name of the lab that vzbench owns.
const labName = "bench"

// Paths inside a lab host.
const (
	hostData = "/var/lib/vzcluster"
	hostSelf = "/run/vzbench" // this program
)

// bench is the state of one case.
type bench struct {
	options    options
	dir        string // holds the helper programs, which all cases share
	lab        *lab.Lab
	clients    map[string]*client.Client
	roles      roles
	templates  map[string]preparedTemplate // by host and template
	compared   []*build                    // the builds whose labs are up
	nextID     int
	migrations map[int][]*cluster.MoveResult // by CTID
}

// roles assigns a role to each host of the lab.
type roles struct {
	leader   string // of the cluster
	owner    string // runs the measured containers
	endpoint string // receives the API requests
}

// preparedTemplate is a template on a host, with the OCI spec that the agent generates for it.
type preparedTemplate struct {
	tree   string // the unpacked template, inside the host
	uid    uint32
	config []byte
}

func newBench(o options, dir string) *bench {
	return &bench{
		options: o, dir: dir, clients: map[string]*client.Client{}, templates: map[string]preparedTemplate{},
		nextID:     5000,
		migrations: map[int][]*cluster.MoveResult{},
	}
}

// sized returns the size that a case uses in place of its full size n.
func (b *bench) sized(n int) int { return max(1, n/max(1, b.options.shrink)) }

// logf prints a progress message to stderr.
func (b *bench) logf(format string, args ...any) { fmt.Fprintf(os.Stderr, "# "+format+"\n", args...) }

// close removes the labs with everything that runs in them, even after an interrupt.
func (b *bench) close() (err error) {
	for _, c := range b.clients {
		c.Close()
	}
	for _, v := range b.compared {
		err = errors.Join(err, v.down())
	}
	if b.lab != nil {
		err = errors.Join(err, removeLab(labName))
	}
	return err
}

func removeLab(name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return lab.Down(ctx, "", name)
}

// up creates the usual lab of three hosts.
func (b *bench) up(ctx context.Context) error {
	return b.upWith(ctx, lab.Options{Hosts: 3})
}

// upWith creates the lab, and first removes one that a killed run left behind. A single host has every role.
func (b *bench) upWith(ctx context.Context, o lab.Options) error {
	if err := removeLab(labName); err != nil {
		return err
	}
	o.Name = labName
	o.Binary = b.options.binary
	l, err := lab.Up(ctx, o)
	if err != nil {
		return err
	}
	b.lab = l
	for _, h := range l.Hosts() {
		if b.clients[h], err = l.Client(h); err != nil {
			return err
		}
		if err := b.install(ctx, h); err != nil {
			return err
		}
	}
	st, err := b.clients[l.Hosts()[0]].Status(ctx)
	if err != nil {
		return err
	}
	b.roles = roles{st.Leader, st.Leader, st.Leader}
	if others := slices.DeleteFunc(l.Hosts(), func(h string) bool { return h == st.Leader }); len(others) > 0 {
		b.roles.owner = others[0]
		b.roles.endpoint = others[len(others)-1]
	}
	b.logf("the lab is up: %s is the leader, %s runs the containers, %s receives the requests", b.roles.leader,
		b.roles.owner, b.roles.endpoint)
	return nil
}

// client returns the client of the host that receives the requests.
func (b *bench) client() *client.Client { return b.clients[b.roles.endpoint] }

// install copies this program to a host, where it runs the baseline steps.
func (b *bench) install(ctx context.Context, host string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("failed to find this program: %w", err)
	}
	return b.copyProgram(ctx, host, self, hostSelf)
}

// copyProgram copies a program to a lab machine.
func (b *bench) copyProgram(ctx context.Context, host, from, to string) error {
	f, err := os.Open(from)
	if err != nil {
		return fmt.Errorf("failed to copy a program to %s: %w", host, err)
	}
	defer f.Close()
	_, err = b.exec(ctx, host, f, "sh", "-c", `cat >"$0.new" && chmod 755 "$0.new" && mv "$0.new" "$0"`, to)
	return err
}

// exec runs a command on a lab machine and returns its standard output.
func (b *bench) exec(ctx context.Context, host string, stdin io.Reader, args ...string) ([]byte, error) {
	var out, errs bytes.Buffer
	code, err := b.lab.Exec(ctx, host, args, stdin, &out, &errs)
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d: %s", code, strings.TrimSpace(errs.String()))
	}
	if err != nil {
		return out.Bytes(), fmt.Errorf("%s on %s: %w", filepath.Base(args[0]), host, err)
	}
	return out.Bytes(), nil
}

// template returns a template, and builds and uploads it first if necessary.
func (b *bench) template(ctx context.Context, name string) (api.Template, error) {
	if t, err := b.client().Template(ctx, name); err == nil {
		return t, nil
	}
	file, err := buildTemplate(ctx, name)
	if err != nil {
		return api.Template{}, err
	}
	f, err := os.Open(file)
	if err != nil {
		return api.Template{}, fmt.Errorf("failed to read template %s: %w", name, err)
	}
	defer f.Close()
	return b.client().PutTemplate(ctx, name, nil, f)
}

// buildTemplate returns the path of a template's archive, and builds it unless it is cached.
func buildTemplate(ctx context.Context, name string) (string, error) {
	recipe := name
	options := template.BuildOptions{Log: os.Stderr}
	if packages, ok := debianPackages[name]; ok {
		recipe = "debian-12"
		options.Include = packages
	}
	return template.Build(ctx, recipe, options)
}

// prepare copies a template to a host by running one unmeasured container there.
func (b *bench) prepare(ctx context.Context, host, template string) (preparedTemplate, error) {
	key := host + " " + template
	if p, ok := b.templates[key]; ok {
		return p, nil
	}
	t, err := b.template(ctx, template)
	if err != nil {
		return preparedTemplate{}, err
	}
	c, err := b.create(ctx, host, template)
	if err != nil {
		return preparedTemplate{}, err
	}
	config, err := b.exec(ctx, host, nil, "cat", fmt.Sprintf("%s/containers/%d/bundle/config.json", hostData, c.ID))
	if err != nil {
		return preparedTemplate{}, err
	}
	hex, _ := strings.CutPrefix(t.Digest, "sha256:")
	p := preparedTemplate{tree: hostData + "/templates/" + hex + "/mnt/rootfs", uid: c.UIDBase, config: config}
	b.templates[key] = p
	return p, b.destroy(ctx, c)
}

// buildProgram builds a static binary from a subdirectory of this package.
func (b *bench) buildProgram(ctx context.Context, name string) (string, error) {
	out := filepath.Join(b.dir, name)
	if _, err := os.Stat(out); err == nil {
		return out, nil
	}
	goTool, err := exec.LookPath("go")
	if err != nil {
		goTool = "/usr/local/go/bin/go" // not in sudo's PATH
	}
	cmd := exec.CommandContext(ctx, goTool, "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", out,
		"github.com/vzcluster/vzcluster/cmd/vzbench/"+name)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("failed to build %s: %w: %s", name, err, text)
	}
	return out, nil
}

// vzcluster runs a command against the host that receives the requests.
func (b *bench) vzcluster(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, b.options.binary, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+b.lab.Endpoint(b.roles.endpoint))
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("vzcluster %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}
