package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostData is the data directory inside a lab host.
const hostData = "/var/lib/vzcluster"

// bench is the state of one case.
type bench struct {
	options  options
	compared []*build // the builds whose labs are up
	nextID   int
	extents  int // that age gives an image; 0: the images are new

	// up sets the remaining fields.
	ours    *build
	lab     *lab.Lab
	clients map[string]*client.Client
	leader  string
	owner   string // runs the measured containers
}

func newBench(o options) *bench {
	return &bench{options: o, clients: map[string]*client.Client{}, nextID: 5000}
}

// sized returns the size that a case uses in place of its full size n.
func (b *bench) sized(n int) int { return max(1, n/max(1, b.options.shrink)) }

// logf prints a progress message to stderr.
func logf(format string, args ...any) { fmt.Fprintf(os.Stderr, "# "+format+"\n", args...) }

// close removes the labs with everything that runs in them, even after an interrupt.
func (b *bench) close() (err error) {
	for _, c := range b.clients {
		c.Close()
	}
	for _, v := range b.compared {
		err = errors.Join(err, v.down())
	}
	return err
}

// up creates a lab for a case that measures only our build. If there are enough hosts, one leads, another one is the
// owner, and a third one receives the requests.
func (b *bench) up(ctx context.Context, o lab.Options) (err error) {
	b.ours = b.options.builds()[0]
	_ = b.ours.down() // a killed run may have left the lab behind
	o.Name = b.ours.labName()
	o.Binary = b.ours.binary
	if b.lab, err = lab.Up(ctx, o); err != nil {
		return err
	}
	b.compared = append(b.compared, b.ours)
	for _, h := range b.lab.Hosts() {
		if b.clients[h], err = b.lab.Client(h); err != nil {
			return err
		}
	}
	st, err := b.client().Status(ctx)
	b.leader = st.Leader
	roles := append(slices.DeleteFunc(b.lab.Hosts(), func(h string) bool { return h == b.leader }), b.leader, b.leader)
	b.owner = roles[0]
	b.ours.via = roles[1]
	return err
}

// largeHosts returns the options of a lab whose hosts offer as much as those of build.up.
func largeHosts(n int) lab.Options { return lab.Options{Hosts: n, RAM: 16 * gib, Disk: 100 * gib} }

// client returns the client of the host that receives the requests.
func (b *bench) client() *client.Client { return b.clients[b.ours.via] }

// request returns the request for a container with a new CTID.
func (b *bench) request(host, template string) api.CreateRequest {
	ram := map[string]int64{"busybox": 64 << 20, "debian-12": 512 << 20}[template]
	return api.CreateRequest{
		ID: b.newID(), Spec: cluster.Spec{Template: template, Limits: cluster.Limits{RAM: ram}}, Host: host,
	}
}

// create creates and starts a container, and waits until it is running.
func (b *bench) create(ctx context.Context, r api.CreateRequest) (api.Container, error) {
	if err := b.ours.importTemplate(ctx, r.Template); err != nil {
		return api.Container{}, err
	}
	if _, err := b.client().Create(ctx, r); err != nil {
		return api.Container{}, err
	}
	c, err := b.client().Action(ctx, strconv.Itoa(r.ID), "start", api.ActionRequest{Wait: api.Duration(copyTimeout)})
	if err == nil && c.State != cluster.Running {
		err = fmt.Errorf("container %d is %s after its start: %s", c.ID, c.State, c.Detail)
	}
	return c, err
}

// startSmallest starts an idle BusyBox container, and returns the time in ms. An empty host lets the scheduler choose.
func (b *bench) startSmallest(ctx context.Context, host string) (float64, error) {
	r := smallestContainer()
	r.Host = host
	r.Start = true
	begin := time.Now()
	c, err := b.client().Create(ctx, r)
	if err == nil && c.State != cluster.Running {
		err = fmt.Errorf("container %d is %s on %s: %s", c.ID, c.State, c.Host, c.Detail)
	}
	return ms(time.Since(begin)), err
}

func smallestContainer() api.CreateRequest {
	return api.CreateRequest{Spec: cluster.Spec{Template: "busybox", Limits: cluster.Limits{RAM: 16 << 20}}}
}

// finish waits for the end of an operation, and fails unless it is done.
func (b *bench) finish(ctx context.Context, op api.Operation) (_ api.Operation, err error) {
	for err == nil && !op.Final() {
		op, err = b.client().Operation(ctx, op.ID, 30*time.Second)
	}
	if err == nil && op.Status != cluster.OpDone {
		err = fmt.Errorf("the %s is %s: %s", op.Kind, op.Status, op.Error)
	}
	return op, err
}

// debianPackages lists the packages that a template adds to Debian 12. The end-to-end tests use the same lists, so the
// builds are cached.
var debianPackages = map[string][]string{
	"nginx":    {"redis-server", "nginx"},
	"postgres": {"cron", "nginx", "postgresql", "python3", "redis-server"},
	"servers":  {"apache2", "libapache2-mod-php", "php-curl", "php-mysql", "postgresql"},
	"java":     {"default-jdk-headless"},
	"native":   {"fio", "postgresql", "iperf3", "nginx", "wrk", "sqlite3", "redis-server", "git"},
}

// containerRunner runs a command in a vzcluster or baseline container.
type containerRunner func(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error)

// waitForSystemd waits until systemd in a container has finished booting.
func waitForSystemd(ctx context.Context, run containerRunner) error {
	state := ""
	err := waitUntil(ctx, "systemd to finish booting", 100*time.Millisecond, func() (bool, error) {
		out, err := run(ctx, nil, "systemctl", "is-system-running")
		state = strings.TrimSpace(string(out))
		return err == nil && state == "running", ctx.Err()
	})
	if err != nil {
		return fmt.Errorf("%w (its state is %q)", err, state)
	}
	return nil
}

// newID returns a CTID that this run has not used yet.
func (b *bench) newID() int {
	b.nextID++
	return b.nextID
}

func (b *bench) destroy(ctx context.Context, c api.Container) error {
	_, err := b.client().Action(ctx, strconv.Itoa(c.ID), "destroy", api.ActionRequest{Force: true, Now: true})
	return err
}
