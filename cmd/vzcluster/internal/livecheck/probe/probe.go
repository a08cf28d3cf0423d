// Package probe is the program in the test containers of 'vzcluster doctor --live'. It serves a TCP echo, and tries
// the network from inside a container.
//
// The one rule for callers: run its commands in a container, and let the command outside judge what they print.
package probe

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// EchoPort is the TCP port of the echo in each test container.
const EchoPort = 7

// Lifetime is how long a test container runs if nobody removes it.
const Lifetime = 30 * time.Minute

// Patience is how long a failing task is repeated. A new container, port or name takes a moment to reach all hosts.
const Patience = 8 * time.Second

const retryInterval = 250 * time.Millisecond

// Kind says what a Task tries.
type Kind string

// The kinds of tasks.
const (
	Connect Kind = "connect" // exchange a message with the echo at Address, which includes the port
	Resolve Kind = "resolve" // ask the container's first name server for Name, and expect Address
	Packets Kind = "packets" // exchange packets of the size of the container's MTU with Address
)

// Task is one attempt from inside a container.
type Task struct {
	Kind    Kind   `json:"kind"`
	Address string `json:"address"`
	Name    string `json:"name,omitempty"`
}

// Outcome is the result of a Task, or of a TCP client.
type Outcome struct {
	Error   string  `json:"error,omitempty"`    // empty: it succeeded
	NoRoute bool    `json:"no_route,omitempty"` // the container has no route to the address, so nothing was sent
	MTU     int     `json:"mtu,omitempty"`      // packets: bytes that should pass
	Largest int     `json:"largest,omitempty"`  // packets: bytes that passed; 0: not even a small ping
	PauseMS float64 `json:"pause_ms,omitempty"` // client: its longest wait for an answer
}

// Command returns the hidden command that runs in the test containers.
func Command() *cli.Command {
	return &cli.Command{
		Name: api.ProbeCommand, Hidden: true, Usage: "run in a test container of 'doctor --live'",
		Subcommands: []*cli.Command{
			{
				Name: "serve", Usage: "serve a TCP echo; the arguments only identify the run", ArgsUsage: "[WORD...]",
				Action: command.WithEnv(0, -1, serveCommand),
			},
			{
				Name: "try", Usage: "read tasks as JSON, and print their outcomes",
				Action: command.WithEnv(0, 0, tryCommand),
			},
			{
				Name: "client", Usage: "use one connection to an echo until standard input closes",
				ArgsUsage: "HOST:PORT", Action: command.WithEnv(1, 1, clientCommand),
			},
		},
	}
}

func serveCommand(_ *command.Env, c *cli.Context) error {
	listener, err := net.Listen("tcp", ":"+strconv.Itoa(EchoPort))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.Context, Lifetime)
	defer cancel()
	go serve(listener)
	<-ctx.Done()
	return listener.Close()
}

func tryCommand(e *command.Env, c *cli.Context) error {
	var tasks []Task
	if err := json.NewDecoder(e.Stdin).Decode(&tasks); err != nil {
		return fmt.Errorf("failed to read the tasks: %w", err)
	}
	ctx, cancel := context.WithTimeout(c.Context, Patience)
	defer cancel()

	outcomes := make([]Outcome, len(tasks))
	var running sync.WaitGroup
	for i, task := range tasks {
		running.Go(func() { outcomes[i] = task.try(ctx) })
	}
	running.Wait()
	return json.NewEncoder(e.Stdout).Encode(outcomes)
}

// clientCommand prints one Outcome when it has connected, and another one at its end.
func clientCommand(e *command.Env, c *cli.Context) error {
	out := json.NewEncoder(e.Stdout)
	conn, err := net.DialTimeout("tcp", c.Args().First(), Patience)
	if err != nil {
		return out.Encode(outcomeOf(err))
	}
	defer conn.Close()

	ctx, stop := context.WithCancel(c.Context)
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, e.Stdin) // an error ends the input too
		stop()
	}()
	if err := out.Encode(Outcome{}); err != nil {
		return err
	}
	return out.Encode(converse(ctx, conn))
}

// try runs the task until it succeeds or ctx ends.
func (t Task) try(ctx context.Context) Outcome {
	switch t.Kind {
	case Connect:
		return outcomeOf(retry(ctx, func() error { return connect(t.Address) }))
	case Resolve:
		return outcomeOf(resolveLocally(ctx, t.Name, t.Address))
	case Packets:
		return tryPackets(ctx, t.Address)
	}
	return outcomeOf(fmt.Errorf("unknown task %q", t.Kind))
}

func outcomeOf(err error) Outcome {
	if err == nil {
		return Outcome{}
	}
	o := Outcome{Error: err.Error(), NoRoute: errors.Is(err, syscall.ENETUNREACH)}
	if network := (*net.OpError)(nil); errors.As(err, &network) && network.Timeout() {
		o.Error = fmt.Sprintf("no answer from %v", network.Addr)
	}
	return o
}

// retry calls attempt until it succeeds or ctx ends, and returns its last error.
func retry(ctx context.Context, attempt func() error) error {
	for {
		err := attempt()
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(retryInterval)
	}
}
