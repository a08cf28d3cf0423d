package livecheck

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// stepTimeout limits a start, a migration, or a command in a container.
const stepTimeout = 90 * time.Second

// testContainer is a running container with an echo.
type testContainer struct {
	name, host string
	addresses  []netip.Addr // at least one
	port       uint16       // at which its echo is published; 0: none
}

func echoAt(address netip.Addr) string { return netip.AddrPortFrom(address, probe.EchoPort).String() }

// containers creates the test containers of a run, and runs commands in them.
type containers struct {
	cl      *client.Client
	owner   owner
	network api.Network
	created atomic.Int32
}

// request describes a container that no plan moves, and that displaces no other.
func (cs *containers) request(host string) api.CreateRequest {
	spec := setting.Defaults()
	spec.Name = fmt.Sprintf("%s-%d", cs.owner.name, cs.created.Add(1))
	spec.Template = cs.owner.name
	spec.Text = "test container of 'vzcluster doctor --live'"
	spec.Labels = map[string]string{runLabel: cs.owner.name}
	spec.RAM = 64 << 20
	spec.Disk = 64 << 20
	spec.MilliCPU = 500
	spec.Priority = -cluster.MaxPriority
	spec.Preempt = cluster.PreemptNever
	spec.Stay = true
	spec.Restart = cluster.RestartNo
	spec.OnBoot = cluster.BootNo
	spec.Network = cs.cl.NameOf(cs.network.Project, cs.network.Name)
	if len(cs.network.Pools) == 0 {
		spec.Addresses = []string{cluster.DHCP}
	}
	return api.CreateRequest{Spec: spec, Host: host, Start: true}
}

// create commits a new container, which publishes the first of the ports that is free, if any. A single port is
// the user's choice, so it must be free.
func (cs *containers) create(ctx context.Context, host string, ports []uint16) (api.Container, error) {
	if err := ctx.Err(); err != nil {
		return api.Container{}, err
	}
	// An interrupted request could create the container after the clean-up has looked for it.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
	defer cancel()
	r := cs.request(host)
	for _, port := range ports {
		r.Ports = []cluster.PublishedPort{{Host: port, Container: probe.EchoPort, Proto: "tcp"}}
		c, err := cs.cl.Create(ctx, r)
		if api.CodeOf(err) != api.CodeConflict {
			return c, err
		}
		if chosen := len(ports) == 1; chosen {
			const hint = "choose another port with --port"
			return c, api.Errorf(api.CodeUsage, hint, "cannot publish port %d: %s", port, withoutHint(err))
		}
	}
	r.Ports = nil
	return cs.cl.Create(ctx, r)
}

// startError is a failed start whose cause is known, unlike that of a host that does not answer.
type startError struct{ cause, remedy string }

func (e startError) Error() string { return e.cause }

// start creates a container and waits until its echo answers.
func (cs *containers) start(ctx context.Context, host string, ports []uint16) (*testContainer, error) {
	c, err := cs.create(ctx, host, ports)
	if err != nil {
		return nil, err
	}
	if c, err = cs.awaitRunning(ctx, c); err != nil {
		return nil, err
	}

	t := &testContainer{name: c.Name, host: host}
	for _, published := range c.Ports {
		t.port = published.Host
	}
	for _, address := range c.Addresses {
		if prefix, err := netip.ParsePrefix(address); err == nil {
			t.addresses = append(t.addresses, prefix.Addr())
		}
	}
	if len(t.addresses) == 0 {
		return nil, startError{
			cause:  "it got no address: " + cmp.Or(c.NetworkFault, "no DHCP server answered"),
			remedy: "check that a DHCP server is reachable from " + host + ", or run 'vzcluster network add-pool'",
		}
	}
	own := cs.try(ctx, t, probe.Task{Kind: probe.Connect, Address: echoAt(t.addresses[0])})[0]
	if own.Error != "" {
		return nil, errors.New(own.Error)
	}
	return t, nil
}

func (cs *containers) awaitRunning(ctx context.Context, c api.Container) (api.Container, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	for c.State != cluster.Running {
		switch c.State {
		case cluster.Failed:
			remedy := "correct that on " + c.Host + "; 'journalctl -u vzcluster' there has the details"
			return c, startError{cause: c.Detail, remedy: remedy}
		case cluster.Unknown:
			return c, fmt.Errorf("its state is %s: %s", c.State, cmp.Or(c.Detail, "its host does not respond"))
		}
		if wait.Sleep(ctx, 2*pollInterval) != nil {
			return c, fmt.Errorf("it is still %s after %s", c.State, stepTimeout)
		}
		now, err := cs.cl.Container(ctx, c.Name)
		if err == nil { // otherwise the next poll may succeed
			c = now
		}
	}
	return c, nil
}

// exec runs a command of package probe in a container.
func (cs *containers) exec(ctx context.Context, t *testContainer, in io.Reader, out io.Writer, args ...string) error {
	var stderr bytes.Buffer
	command := api.Exec{Args: append([]string{program, api.ProbeCommand}, args...)}
	code, err := cs.cl.Exec(ctx, t.name, command, client.Streams{Stdin: in, Stdout: out, Stderr: &stderr})
	if err == nil && code != 0 {
		err = fmt.Errorf("exit code %d: %s", code, strings.TrimSpace(stderr.String()))
	}
	if err != nil {
		return fmt.Errorf("failed to run a command in the test container on %s: %w", t.host, err)
	}
	return nil
}

// try runs tasks in a container, and returns an outcome for each. If they cannot run, all have that error.
func (cs *containers) try(ctx context.Context, t *testContainer, tasks ...probe.Task) []probe.Outcome {
	if len(tasks) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	input, _ := json.Marshal(tasks) // they have only strings
	var output bytes.Buffer
	outcomes := make([]probe.Outcome, len(tasks))
	err := cs.exec(ctx, t, bytes.NewReader(input), &output, "try")
	if err == nil {
		err = json.Unmarshal(output.Bytes(), &outcomes)
	}
	if err != nil {
		for i := range outcomes {
			outcomes[i].Error = err.Error()
		}
	}
	return outcomes
}

// withClient calls do while a TCP client in one container talks to the echo of another. It returns the client's
// outcome, and does not call do if the client cannot connect.
func (cs *containers) withClient(ctx context.Context, from, to *testContainer, do func()) probe.Outcome {
	ctx, cancel := context.WithTimeout(ctx, 2*stepTimeout)
	defer cancel()
	stdin, input := io.Pipe()
	defer input.Close()
	output, stdout := io.Pipe()
	defer output.Close()
	go func() { stdout.CloseWithError(cs.exec(ctx, from, stdin, stdout, "client", echoAt(to.addresses[0]))) }()

	outcomes := json.NewDecoder(output)
	next := func() (o probe.Outcome) {
		if err := outcomes.Decode(&o); err != nil {
			o.Error = err.Error()
		}
		return o
	}
	if connected := next(); connected.Error != "" {
		return connected
	}
	do()
	_ = input.Close() // a pipe always closes
	last := next()
	_, _ = io.Copy(io.Discard, output) // waits for the end of the session
	return last
}

// migrate moves a container live, and updates its host.
func (cs *containers) migrate(ctx context.Context, t *testContainer, to string) (cluster.MoveResult, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	op, err := cs.cl.Migrate(ctx, t.name, api.MigrateRequest{To: to, Mode: cluster.ModeLive})
	for err == nil && !op.Final() {
		op, err = cs.cl.Operation(ctx, op.ID, 10*time.Second)
	}
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return cluster.MoveResult{}, fmt.Errorf("the migration did not end within %s", stepTimeout)
	case err != nil:
		return cluster.MoveResult{}, err
	case op.Status != cluster.OpDone || op.Result == nil:
		hint := ""
		if op.CheckpointFailed {
			hint = "see the CRIU log with 'vzcluster operation log " + op.ID + "'"
		}
		return cluster.MoveResult{}, api.Errorf(api.CodeFailed, hint, "%s", op.Error)
	case op.Result.Restarted:
		return *op.Result, errors.New("the container lost its memory, and was restarted from its disk")
	}
	t.host = to
	return *op.Result, nil
}
