package demo

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/template"
)

const (
	labName     = "demo" // of its lab
	recipe      = "debian-12"
	hostCount   = 3
	hostCPUs    = 4                // cores that each host offers: shares, more of them than most machines have
	hostRAM     = 1536 << 20       // bytes that each host offers
	waitTimeout = 60 * time.Second // for each expected event
)

// packages are what the demo's containers run beyond the base of the template.
func packages() []string { return []string{"redis-server", "nginx"} }

// demo holds the state of one run. The steps are in steps.go, migrations.go and failover.go.
type demo struct {
	e          *command.Env
	log        *narrator
	fresh      bool
	keep       bool
	lab        *lab.Lab
	containers []api.Container // as they were created; the first one is the counter
	count      *counterSession
	shell      *shellSession
	stop       context.CancelFunc // ends both sessions
	result     result
}

func demoCommand() *cli.Command {
	return &cli.Command{
		Name: "demo", Usage: "demonstrate placement, live migration, consolidation and failover on this machine",
		Description: `The demo creates a lab of three hosts and runs nine Debian containers in it. It migrates one
container while a client is connected, clones it with its memory, kills agents, frees a host, powers
a host off to show a failover, and removes the lab. Every step is verified and measured. The demo needs root.`,
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "fresh", Usage: "rebuild the template even if it is cached"},
			&cli.BoolFlag{Name: "keep", Usage: "keep the lab running afterwards"},
			&cli.BoolFlag{Name: "prepare", Hidden: true, Usage: "only build the template, which needs no CRIU"},
		},
		Action: command.WithEnv(0, 0, runDemo),
	}
}

func runDemo(e *command.Env, c *cli.Context) error {
	ctx, stop := command.UntilHangup(c.Context) // remove the lab when the terminal closes
	defer stop()
	d := &demo{e: e, fresh: c.Bool("fresh"), keep: c.Bool("keep"), log: newNarrator(e.Stderr, e.IsTerminal(e.Stderr))}
	if c.Bool("prepare") {
		_, _, err := d.buildTree(ctx)
		return err
	}
	if err := d.run(ctx); err != nil {
		return err
	}
	fmt.Fprintln(e.Stderr)
	return e.Show(c, d.result, d.result.view())
}

// step is one stage of the demo. do returns an error if the expected result did not occur.
type step struct {
	title string
	do    func(context.Context) error
}

func (d *demo) steps() []step {
	return []step{
		{"Start three hosts and form a cluster", d.labUp},
		{"Build a Debian 12 template (systemd, sshd, redis, nginx) and upload it", d.template},
		{"Create nine containers and let the cluster place them", d.createAll},
		{"Let an idle container fall asleep, and request its page", d.sleepAndWake},
		{"Overcommit memory, and let the containers of one host outgrow it", d.relieve},
		{
			"Connect an external client: one TCP connection increments a redis counter, and an ssh session stays open",
			d.connect,
		},
		{"Migrate the container while both connections are in use", d.firstMigration},
		{"Kill the agent on the container's new host with SIGKILL", d.killAgent},
		{"Migrate the container again", d.secondMigration},
		{"Verify that no request was lost or repeated", d.verifySessions},
		{"Clone the running container with its memory, so that one system becomes five", d.cloneRunning},
		{"Kill the leader and keep it down", d.killLeader},
		{"Destroy half of the containers", d.destroyHalf},
		{"Consolidate the remaining containers to free a host", d.consolidate},
		{"Give the counter's container a standby, and power its host off", d.failOver},
	}
}

// run executes the steps and always calls labDown.
func (d *demo) run(ctx context.Context) (err error) {
	if os.Geteuid() != 0 {
		return api.Errorf(api.CodeDenied, "run it with sudo", "the demo needs root")
	}
	if missing := missingPrograms("criu", "runc", "nft", "ip", "ssh", "ssh-keygen"); len(missing) > 0 {
		return api.Errorf(api.CodeFailed, "run 'vzcluster setup' first, or 'make setup' in a checkout",
			"missing programs: %s", strings.Join(missing, ", "))
	}
	one, err := net.Listen("unix", "@vzcluster-demo") // a lock that is released on exit
	if err != nil {
		return api.Errorf(api.CodeConflict, "wait for it to finish", "another demo is running on this machine")
	}
	defer one.Close()
	defer func() {
		if ctx.Err() != nil {
			err = ctx.Err() // hides the errors that the interruption caused
			d.log.line("interrupted")
		}
		err = errors.Join(err, d.labDown(ctx, err))
		d.result.TotalSeconds = d.log.elapsed().Seconds()
	}()
	steps := d.steps()
	for i, s := range steps {
		d.log.step(i+1, len(steps), s.title)
		if err := s.do(ctx); err != nil {
			return fmt.Errorf("step %d of the demo failed: %w", i+1, err)
		}
	}
	return nil
}

// missingPrograms returns the programs that are neither vzcluster's own nor in PATH.
func missingPrograms(names ...string) (missing []string) {
	for _, n := range names {
		if _, err := exec.LookPath(config.FindProgram(n)); err != nil {
			missing = append(missing, n)
		}
	}
	return missing
}

func (d *demo) labUp(ctx context.Context) error {
	if err := lab.Down(ctx, "", labName); err != nil { // left over from a killed demo
		return err
	}
	start := time.Now()
	l, err := lab.Up(ctx, lab.Options{
		Name: labName, Hosts: hostCount, CPUs: hostCPUs, RAM: hostRAM, NAT: true,
		Progress: func(s string) { d.log.line("%s", s) },
	})
	if err != nil {
		return err
	}
	d.lab = l
	st, err := d.status(ctx, l.Hosts()[0])
	if err != nil {
		return err
	}
	d.result.LabSeconds = time.Since(start).Seconds()
	d.log.line("%s formed a cluster of voters with %s as the leader in %.1f s", joinNames(l.Hosts()), st.Leader,
		d.result.LabSeconds)
	d.log.line("each host offers %d cores and %s to containers; the hosts share a LAN but no files", hostCPUs,
		view.Size(hostRAM))
	d.log.line("the containers get the network that init proposes: private addresses behind NAT, with published ports")
	return nil
}

// labDown stops the client sessions and removes the lab unless --keep is set, even after an interruption.
func (d *demo) labDown(ctx context.Context, failed error) error {
	if d.stop != nil {
		d.stop()
	}
	if d.lab == nil {
		return nil
	}
	fmt.Fprintln(d.e.Stderr)
	if d.keep {
		d.log.line("the lab is still up; use it with eval \"$(vzcluster lab env --name %s)\" and remove it with "+
			"'vzcluster lab down --name %s'", labName, labName)
		return nil
	}
	d.log.line("removing the lab")
	clean, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	if err := d.lab.Down(clean); err != nil {
		return fmt.Errorf("failed to remove the lab (try 'vzcluster lab down --name %s'): %w", labName, err)
	}
	d.log.line("removed the lab")
	if failed != nil && ctx.Err() == nil {
		d.log.line("run 'vzcluster demo --keep' to inspect the lab after a failure")
	}
	return nil
}

// buildTree builds the template archive or reuses the cached one. age is zero for a new archive.
func (d *demo) buildTree(ctx context.Context) (path string, age time.Duration, err error) {
	start := time.Now()
	log := &lineWriter{emit: func(s string) { d.log.line("%s", s) }}
	path, err = template.Build(ctx, recipe, template.BuildOptions{Include: packages(), Fresh: d.fresh, Log: log})
	if err != nil {
		return "", 0, err
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", 0, err
	}
	return path, max(0, start.Sub(info.ModTime())), nil
}

// runOutside runs a command on the machine outside and returns what it printed.
func (d *demo) runOutside(ctx context.Context, args ...string) (string, error) {
	var out, output bytes.Buffer
	code, err := d.lab.Exec(ctx, lab.Outside, args, nil, &out, &output)
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case err != nil:
		return "", err
	case code != 0:
		return "", fmt.Errorf("%s on %s failed: %s", args[0], lab.Outside, lastLine(output.String()))
	}
	return out.String(), nil
}

// startOutside starts a command on the external machine. ended receives its result and is then closed.
func (d *demo) startOutside(
	ctx context.Context, stdin io.Reader, stdout io.Writer, args ...string,
) (ended <-chan error) {
	done := make(chan error, 1)
	go func() {
		defer close(done)
		var output bytes.Buffer
		code, err := d.lab.Exec(ctx, lab.Outside, args, stdin, stdout, &output)
		if err == nil && code != 0 {
			err = fmt.Errorf("exit code %d: %s", code, lastLine(output.String()))
		}
		done <- err
	}()
	return done
}
