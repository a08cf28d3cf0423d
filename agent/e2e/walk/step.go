package walk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
	"github.com/vzcluster/vzcluster/agent/lab"
)

// Exit codes of vzcluster.
const (
	exitUsage    = 2
	exitNotFound = 3
	exitNoLeader = 5
	exitTimeout  = 6
)

// hangLimit is the time after which a command counts as hung. The containers of a walk need seconds.
const hangLimit = 100 * time.Second

// alarming matches what neither a command nor an agent may ever print.
var alarming = regexp.MustCompile(`panic|goroutine \d+|internal error|nil pointer|%!\w`)

// cutShort matches the errors of work in a guest that another command has ended.
var cutShort = regexp.MustCompile(`exec session was lost|copy was interrupted`)

// step is up to three commands that run at once, with what happened around them.
type step struct {
	calls   []*call
	fault   *fault // nil: none
	readAll bool   // every guest is asked afterwards

	born   []birth
	writes []write
}

// birth is a container that a step has made.
type birth struct{ id, name string }

// write is a word that a guest wrote after a step.
type write struct{ container, word string }

// call is one run of vzcluster.
type call struct {
	commands.Result
	host      string        // whose agent it asks
	delay     time.Duration // from the beginning of the step
	interrupt time.Duration // after which it gets SIGINT; 0: never

	code        int
	stderr      string
	took        time.Duration
	interrupted bool
	hung        bool
}

// String returns the command line.
func (c *call) String() string {
	if c.interrupted {
		return fmt.Sprintf("'%s' (interrupted)", c.Command)
	}
	return fmt.Sprintf("'%s'", c.Command)
}

// message returns the error of a command that failed.
func (c *call) message() string {
	if c.code == 0 {
		return ""
	}
	_, message, found := strings.Cut(c.stderr, "vzcluster: ")
	if !found {
		message = c.stderr
	}
	return strings.Join(strings.Fields(message), " ")
}

// undisturbed reports whether the step is one command that nothing interfered with.
func (s *step) undisturbed() bool {
	return len(s.calls) == 1 && s.fault == nil && !s.calls[0].interrupted
}

// rest returns how long the cluster must be idle before it shows all effects of the step.
func (s *step) rest() time.Duration {
	hasLeft := func(c *call) bool { return c.code != 0 && (c.interrupted || c.code == exitTimeout) }
	switch {
	case s.fault != nil:
		return restAfterFault
	case slices.ContainsFunc(s.calls, hasLeft):
		return restAfterLeaving
	}
	return 0
}

// outcome says what the user of a command knows. Failed means that the cluster has recorded a failure of an operation.
func (s *step) outcome(c *call, failed bool) commands.Outcome {
	promised := c.code == exitTimeout && strings.Contains(c.message(), "continues")
	switch {
	case c.code == 0:
		return commands.Done
	case promised && !failed && len(s.calls) == 1 && len(c.Targets) <= 1:
		return commands.Done
	case s.fault != nil, c.interrupted, c.hung, c.code == exitTimeout, c.code == exitNoLeader:
		return commands.Unknown
	case cutShort.MatchString(c.message()) && len(s.calls) > 1:
		return commands.Unknown
	}
	return commands.Refused
}

// containers returns those that the commands of the step were meant for, and those that they made.
func (s *step) containers() (ids []string) {
	for _, c := range s.calls {
		ids = append(ids, c.Targets...)
	}
	for _, b := range s.born {
		ids = append(ids, b.id)
	}
	return ids
}

func (s *step) noteBirths(before, after model.World) {
	for _, ct := range after.IDs(model.Container) {
		if before.Get(model.Container, ct) == nil {
			s.born = append(s.born, birth{ct, commands.FullName(after.Get(model.Container, ct))})
		}
	}
}

// The kinds of faults. All but the last are named like the commands of `vzcluster lab`.
const (
	killAgent   = "kill"
	powerOff    = "poweroff"
	partition   = "partition"
	newHostname = "rename" // renameHost, followed by killAgent
)

// renameHost gives a machine another hostname. It first removes the name that the lab has configured for the agent.
const renameHost = `sed -i 's/^name:.*/name: ""/' /etc/vzcluster/agent.yaml && hostname renamed-$$`

// fault is a fault of a host, which ends within its step.
type fault struct {
	kind, host   string
	delay, lasts time.Duration
}

// String describes the fault.
func (f *fault) String() string {
	return fmt.Sprintf("%s %s after %s for %s", f.kind, f.host, f.delay, f.lasts)
}

// poweredOff returns the host that loses its power, or "".
func (f *fault) poweredOff() string {
	if f.kind != powerOff {
		return ""
	}
	return f.host
}

// runner starts the processes of steps.
type runner struct {
	lab    *lab.Lab
	binary string
}

func (r runner) step(ctx context.Context, s *step) error {
	var running sync.WaitGroup
	defer running.Wait()
	for _, c := range s.calls {
		running.Go(func() {
			time.Sleep(c.delay)
			r.call(ctx, c)
		})
	}
	if s.fault == nil {
		return nil
	}
	if err := r.inject(ctx, s.fault); err != nil {
		return fmt.Errorf("the fault %s failed: %w", s.fault, err)
	}
	return nil
}

func (r runner) inject(ctx context.Context, f *fault) (err error) {
	time.Sleep(f.delay)
	switch f.kind {
	case killAgent:
		err = r.lab.Kill(ctx, f.host, true)
	case newHostname:
		err = r.rename(ctx, f.host)
	case powerOff:
		err = r.lab.PowerOff(ctx, f.host)
	case partition:
		err = r.lab.Partition(f.host)
	}
	if err != nil {
		return err
	}
	time.Sleep(f.lasts)
	if f.kind == partition {
		return r.lab.Heal()
	}
	return r.lab.Start(ctx, f.host)
}

func (r runner) rename(ctx context.Context, host string) error {
	var out bytes.Buffer
	code, err := r.lab.Exec(ctx, host, []string{"sh", "-c", renameHost}, nil, &out, &out)
	if err != nil {
		return err
	}
	if code != 0 {
		return fmt.Errorf("exit code %d: %s", code, &out)
	}
	return r.lab.Kill(ctx, host, true)
}

// process prepares a program for which vzcluster asks the agent of a host.
func (r runner) process(ctx context.Context, host, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "VZCLUSTER_HOST="+r.lab.Endpoint(host), "VZCLUSTER_PROJECT=")
	return cmd
}

// call runs a command, and stores its result.
func (r runner) call(ctx context.Context, c *call) {
	ctx, cancel := context.WithTimeout(ctx, hangLimit)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := r.process(ctx, c.host, r.binary, c.Words()...)
	cmd.Stdin = strings.NewReader(c.Stdin)
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	began := time.Now()
	if err := cmd.Start(); err != nil {
		c.code = -1
		c.stderr = err.Error()
		return
	}
	notInterrupted := func() bool { return true }
	if c.interrupt > 0 {
		notInterrupted = time.AfterFunc(c.interrupt, func() { _ = cmd.Process.Signal(os.Interrupt) }).Stop
	}
	_ = cmd.Wait() // the exit code tells the same

	c.interrupted = !notInterrupted()
	c.hung = errors.Is(ctx.Err(), context.DeadlineExceeded)
	c.took = time.Since(began)
	c.code = cmd.ProcessState.ExitCode()
	c.Stdout = stdout.String()
	c.stderr = stderr.String()
}
