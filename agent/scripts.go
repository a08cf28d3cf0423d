package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	goruntime "runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// allScripts begins the names of action scripts for all containers, among the hooks of a host.
const allScripts = "vps."

// handleScript gives a container an action script, or takes one away. Who may is decided by rootOnly.
func (m *member) handleScript(_ http.ResponseWriter, r *http.Request) (any, error) {
	var s cluster.Script
	if err := readJSON(r, &s); err != nil {
		return nil, err
	}
	c, err := m.find(r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	now, err := applyHere[*cluster.Container](r.Context(), m, cluster.SetContainer{ID: c.ID, Scripts: cluster.Scripts{r.PathValue("when"): s}})
	if err != nil {
		return nil, err
	}
	m.spread()
	return m.container(m.store.State(), now), nil
}

// scripts are those to run now: that of this host for all containers, then the container's own.
func (m *member) scripts(c *cluster.Container, when string) (out []cluster.Script, err error) {
	path, err := m.hookFile(allScripts + when)
	if err == nil {
		b, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		out = append(out, cluster.Script{Text: string(b)})
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if s, ok := c.Scripts[when]; ok {
		out = append(out, s)
	}
	return out, nil
}

// script runs the action scripts of a moment; root is where the container's is mounted, if it is.
func (m *member) script(ctx context.Context, c *cluster.Container, when, root string) error {
	all, err := m.scripts(c, when)
	if err != nil {
		return fmt.Errorf("its %s script cannot be run: %w", when, err)
	}
	env := []string{
		"VEID=" + fmt.Sprint(c.ID), "VE_NAME=" + c.Name, "VE_HOSTNAME=" + c.Hostname, "VE_ROOT=" + root, "VE_ACTION=" + when,
		"VE_HOST=" + m.name, "VE_UID=" + fmt.Sprint(c.UIDBase), "VE_ADDRESSES=" + strings.Join(c.Addresses, " "),
	}
	run := func(ctx context.Context, args []string, out io.Writer) (int, error) {
		return onHost(ctx, args, env, out)
	}
	if when == cluster.ScriptStart || when == cluster.ScriptStop {
		run = func(ctx context.Context, args []string, out io.Writer) (int, error) {
			return m.deps.Engine.Exec(ctx, c.ID, runtime.ExecOptions{Args: args, Env: env, Stdout: out, Stderr: out})
		}
	}
	for _, s := range all {
		if err := runScript(ctx, s, when, run); err != nil {
			return err
		}
	}
	return nil
}

// tryScript runs what cannot keep anything from happening; a failure is only noted.
func (m *member) tryScript(ctx context.Context, c *cluster.Container, when, root string) {
	if err := m.script(ctx, c, when, root); err != nil {
		m.log.Warn("an action script failed", "container", c.ID, "script", when, "error", err)
	}
}

// runScript says in one sentence how a script failed, with the end of what it said.
func runScript(ctx context.Context, s cluster.Script, when string, run func(context.Context, []string, io.Writer) (int, error)) error {
	limited, cancel := context.WithTimeout(ctx, s.Timeout())
	defer cancel()
	var said lastBytes
	code, err := run(limited, append(interpreter(s.Text), "-c", s.Text, when), &said)
	words := strings.TrimSpace(said.String())
	if words != "" {
		words = ": " + words
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case limited.Err() != nil:
		return fmt.Errorf("its %s script was killed after %s%s", when, s.Timeout(), words)
	case err != nil:
		return fmt.Errorf("its %s script cannot be run: %w", when, err)
	case code != 0:
		return fmt.Errorf("its %s script failed with exit code %d%s", when, code, words)
	}
	return nil
}

// interpreter is what a script's first line names, else a shell. It is given the text with -c, as shells and python take it.
func interpreter(text string) []string {
	first, _, _ := strings.Cut(text, "\n")
	if words := strings.Fields(strings.TrimPrefix(first, "#!")); strings.HasPrefix(first, "#!") && len(words) > 0 {
		return words
	}
	return []string{"/bin/sh"}
}

// onHost runs a program on this host, which does not outlive the context or this process, nor does what it has begun.
func onHost(ctx context.Context, args, env []string, out io.Writer) (int, error) {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // what it leaves running may hold its output open
	goruntime.LockOSThread()    // the signal at this process's death is bound to the thread
	defer goruntime.UnlockOSThread()
	err := cmd.Run()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		return exit.ExitCode(), nil
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	return 0, err
}

// lastBytes keeps the end of what is written to it, also by who goes on writing when nobody waits any more.
type lastBytes struct {
	mu   sync.Mutex
	held []byte
}

func (l *lastBytes) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.held)
}

func (l *lastBytes) Write(p []byte) (int, error) {
	const most = 500
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = append(l.held, p...)
	l.held = l.held[max(0, len(l.held)-most):]
	return len(p), nil
}

// takeDown ends a container, with its scripts around it.
func (r *reconciler) takeDown(ctx context.Context, c *cluster.Container, timeout time.Duration) error {
	e := r.m.deps.Engine
	if all, err := r.m.scripts(c, cluster.ScriptUmount); err != nil || len(all) > 0 {
		if err := e.End(ctx, c.ID, timeout); err != nil {
			return err
		}
		spec, err := r.m.spec(c)
		spec.Folders = nil // those that it has are mounted; what was set meanwhile comes with its next start
		root := ""
		if err == nil {
			err = r.m.data.Check(c, ownership.Layer)
		}
		if err == nil {
			root, err = e.Root(ctx, spec)
		}
		if err == nil {
			r.m.tryScript(ctx, c, cluster.ScriptUmount, root)
		} else { // whatever is missing, the container ends; and a script that takes / for its root would do harm
			r.m.log.Warn("an action script is left out: there is no root", "container", c.ID, "script", cluster.ScriptUmount, "error", err)
		}
	}
	if err := e.Stop(ctx, c.ID, timeout); err != nil {
		return err
	}
	r.m.tryScript(ctx, c, cluster.ScriptPostumount, "")
	return nil
}

// beforeMove is what is in the way of a move besides the container itself: its root that people use, and its script.
func (a *Agent) beforeMove(ctx context.Context, op *cluster.Operation) error {
	m := a.member.Load()
	c := m.store.State().Container(op.Container)
	if c == nil {
		return nil
	}
	if err := m.data.Prepare(ctx, c, ownership.Travelling); err != nil {
		return err
	}
	if err := m.deps.Engine.Hide(c.ID, ""); err != nil {
		return err
	}
	return m.script(ctx, c, cluster.ScriptPremigrate, "")
}

// startFromDisk boots a container after its scripts of the host.
func (m *member) startFromDisk(ctx context.Context, c *cluster.Container, spec runtime.Spec) error {
	before := func(ctx context.Context, when, root string) error {
		if err := m.script(ctx, c, when, root); err != nil {
			return scriptError{err}
		}
		return nil
	}
	if err := before(ctx, cluster.ScriptPremount, ""); err != nil {
		return err
	}
	spec.Mounted = func(ctx context.Context, root string) error {
		if err := m.data.Confirm(ctx, c); err != nil {
			return err
		}
		return before(ctx, cluster.ScriptMount, root)
	}
	return m.deps.Engine.Start(ctx, spec)
}

// scriptError is why a script has ended a start.
type scriptError struct{ error }

func (e scriptError) Unwrap() error { return e.error }

// shutDown asks a container to end and takes it down, with all of its scripts.
func (r *reconciler) shutDown(ctx context.Context, c *cluster.Container, timeout time.Duration) error {
	r.m.tryScript(ctx, c, cluster.ScriptStop, "")
	return r.takeDown(ctx, c, timeout)
}

// scripted is the engine as migrations have it: what they stop, and start from disk, has its scripts as at any other time.
type scripted struct {
	MigrationEngine
	a *Agent
}

func (s scripted) Stop(ctx context.Context, id int, timeout time.Duration) error {
	if c := s.a.State().Container(id); c != nil {
		return s.a.member.Load().rec.shutDown(ctx, c, timeout)
	}
	return s.MigrationEngine.Stop(ctx, id, timeout)
}

// Start leaves a container stopped whose script fails: the migration would try for ever, and keep it locked against who wants to mend the
// script. Afterwards it is found not to run, as any other. The same holds for a container whose data is missing.
func (s scripted) Start(ctx context.Context, spec runtime.Spec) error {
	m := s.a.member.Load()
	c := m.store.State().Container(spec.ID)
	if c != nil {
		if err := m.data.Check(c, ownership.Everything); errors.As(err, new(*ownership.MissingError)) {
			m.log.Error("failed to start a container at the end of a migration", "container", c.ID, "error", err)
			return nil
		}
	}
	if kept, err := m.deps.Engine.Suspension(spec.ID); c == nil || err != nil || kept != "" {
		return s.MigrationEngine.Start(ctx, spec)
	}
	err := m.startFromDisk(ctx, c, spec)
	if errors.As(err, new(scriptError)) && ctx.Err() == nil {
		m.log.Error("a container was not started at the end of a move", "container", c.ID, "error", err)
		return nil
	}
	if err == nil {
		m.tryScript(ctx, c, cluster.ScriptStart, "")
	}
	return err
}
