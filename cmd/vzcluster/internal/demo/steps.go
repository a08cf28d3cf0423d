package demo

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/container"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// containerCount is how many there are, the one with the counter included.
const containerCount = 9

// lateName is the container that is created after the loss of the leader.
const lateName = "late"

// withClient calls f with a client of a host's agent.
func (d *demo) withClient(host string, f func(*client.Client) error) error {
	cl, err := d.lab.Client(host)
	if err != nil {
		return err
	}
	defer cl.Close()
	return f(cl)
}

func (d *demo) status(ctx context.Context, host string) (st api.Status, err error) {
	err = d.withClient(host, func(cl *client.Client) (err error) {
		st, err = cl.Status(ctx)
		return err
	})
	return st, err
}

// waitUntil polls ask every 50 ms until it returns true. what names the awaited event in the timeout error.
func (d *demo) waitUntil(ctx context.Context, what string, ask func(context.Context) (bool, error)) error {
	waiting, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		yes, err := ask(waiting)
		if yes && err == nil {
			return nil
		}
		if d.e.Sleep(waiting, 50*time.Millisecond) == nil {
			continue
		}
		if ctx.Err() == nil && err != nil {
			return fmt.Errorf("timed out after %s waiting for %s: %w", waitTimeout, what, err)
		}
		return fmt.Errorf("timed out after %s waiting for %s", waitTimeout, what)
	}
}

// runIn runs a shell script in a container and returns its output without the last newline.
func (d *demo) runIn(ctx context.Context, ct, script string, stdin string) (string, error) {
	var out, output bytes.Buffer
	err := d.withClient(d.lab.Hosts()[0], func(cl *client.Client) error {
		code, err := cl.Exec(ctx, ct, api.Exec{Args: []string{"sh", "-ec", script}}, client.Streams{
			Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &output,
		})
		if err == nil && code != 0 {
			err = fmt.Errorf("exit code %d: %s", code, lastLine(output.String()))
		}
		if err != nil {
			return fmt.Errorf("exec in %s failed: %w", ct, err)
		}
		return nil
	})
	return strings.TrimRight(out.String(), "\n"), err
}

func (d *demo) template(ctx context.Context) error {
	start := time.Now()
	path, age, err := d.buildTree(ctx)
	if err != nil {
		return err
	}
	r := &d.result.Template
	r.BuildS = time.Since(start).Seconds()
	r.AgeSeconds = age.Seconds()
	archive, err := os.Open(path)
	if err != nil {
		return err
	}
	defer archive.Close()
	host := d.lab.Hosts()[0]
	d.log.line("uploading the template to %s", host)
	start = time.Now()
	var t api.Template
	err = d.withClient(host, func(cl *client.Client) (err error) {
		t, err = cl.PutTemplate(ctx, recipe, nil, archive)
		return err
	})
	if err != nil {
		return err
	}
	r.Bytes = t.Size
	r.SendSeconds = time.Since(start).Seconds()
	if !t.Systemd {
		return fmt.Errorf("the template %s has no systemd", t.Name)
	}
	d.log.line("%s: %s, %s, unpacked and prepared for migration in %.1f s; 'template show' lists the %d changes",
		t.Name, cluster.Bytes(t.Size), t.Digest[:min(19, len(t.Digest))], r.SendSeconds, len(t.Prepared))
	return nil
}

func containerNames() []string {
	names := []string{"counter"}
	for i := 1; i < containerCount; i++ {
		names = append(names, fmt.Sprintf("web%d", i))
	}
	return names
}

// The published ports. Each container has its own for HTTP, from firstHTTPPort up.
const firstHTTPPort, redisPort, sshPort = 8000, 6379, 2222

// createRequest returns the request to create and start a small container on any host.
func createRequest(name string) api.CreateRequest {
	number := slices.Index(append(containerNames(), lateName), name)
	ports := []cluster.PublishedPort{{Host: uint16(firstHTTPPort + number), Container: 80, Proto: "tcp"}}
	if number == 0 {
		ports = append(ports, cluster.PublishedPort{Host: redisPort, Container: 6379, Proto: "tcp"},
			cluster.PublishedPort{Host: sshPort, Container: 22, Proto: "tcp"})
	}
	return api.CreateRequest{
		Spec: cluster.Spec{
			Name: name, Template: recipe, Ports: ports,
			Limits: cluster.Limits{RAM: 256 << 20, MilliCPU: 1000, CPUUnits: 1024, Disk: 512 << 20},
		}, Start: true,
	}
}

func (d *demo) createAll(ctx context.Context) error {
	start := time.Now()
	names := containerNames()
	hosts := d.lab.Hosts()
	d.containers = make([]api.Container, len(names))
	times := make([]time.Duration, len(names))
	var g errgroup.Group
	for i, name := range names {
		g.Go(func() (err error) {
			d.containers[i], err = d.create(ctx, hosts[i%len(hosts)], name) // any agent takes it
			times[i] = time.Since(start)
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	r := &d.result.Create
	r.Containers = len(names)
	r.RunningS = time.Since(start).Seconds()
	r.MedianS = median(times)
	v := view.View{Header: []string{"CONTAINER", "HOST", "ADDRESS", "STARTED AFTER", "PLACEMENT"}}
	for i, ct := range d.containers {
		v.Rows = append(v.Rows,
			[]string{ct.Name, ct.Host, address(ct), fmt.Sprintf("%.1f s", times[i].Seconds()), view.Dash(ct.Placement)})
	}
	d.log.line("all %d are running; hosts without the template fetched it from a peer", len(names))
	d.log.block(v.Table())
	if err := d.checkHTTP(ctx); err != nil {
		return err
	}
	r.ServingS = time.Since(start).Seconds()
	d.log.line("systemd started nginx in every container, and each serves a page to the external machine")
	return nil
}

// create creates a container through a host's agent and waits until it runs.
func (d *demo) create(ctx context.Context, host, name string) (ct api.Container, err error) {
	err = d.withClient(host, func(cl *client.Client) error {
		if ct, err = cl.Create(ctx, createRequest(name)); err != nil {
			return fmt.Errorf("failed to create %s: %w", name, err)
		}
		if ct, err = container.WaitRunning(ctx, d.e, cl, ct, waitTimeout); err == nil {
			d.log.line("%-8s is running on %s", name, ct.Host)
		}
		return err
	})
	return ct, err
}

// address is a container's first address without its prefix length.
func address(ct api.Container) string {
	if len(ct.Addresses) == 0 {
		return ""
	}
	addr, _, _ := strings.Cut(ct.Addresses[0], "/")
	return addr
}

// pageAt returns the address at which a host serves the page of a container.
func (d *demo) pageAt(host string, ct api.Container) string {
	return fmt.Sprint(d.lab.Address(host), ":", createRequest(ct.Name).Ports[0].Host)
}

// checkHTTP has the machine outside fetch a page from each container.
func (d *demo) checkHTTP(ctx context.Context) error {
	args := []string{"vzcluster", "demo-client", "http"}
	for _, ct := range d.containers {
		args = append(args, d.pageAt(ct.Host, ct))
	}
	_, err := d.runOutside(ctx, args...)
	return err
}

func (d *demo) connect(ctx context.Context) error {
	const key = "/run/demo-key" // of the machine outside
	if _, err := d.runOutside(ctx, "ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "demo", "-f", key); err != nil {
		return err
	}
	public, err := d.runOutside(ctx, "cat", key+".pub")
	if err != nil {
		return err
	}
	ct := d.containers[0]
	const prepare = `umask 077; mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys
		for unit in redis-server ssh; do until systemctl -q is-active $unit; do sleep 0.1; done; done
		until redis-cli ping >/dev/null 2>&1; do sleep 0.1; done
		redis-cli config set protected-mode no; redis-cli config set bind '* -::*'`
	if _, err := d.runIn(ctx, ct.Name, prepare, public); err != nil {
		return err
	}
	at := d.lab.Address(ct.Host) // the container leaves this host, and the clients stay
	sessions, stop := context.WithCancel(ctx)
	d.stop = stop
	if d.count, err = d.startCounter(sessions, at); err != nil {
		return err
	}
	d.shell = d.startShell(sessions, key, at)
	r, err := d.count.waitFor(ctx, d.e, 0, 1000)
	if err != nil {
		return err
	}
	lines, err := d.shell.waitFor(ctx, d.e, 0, 10)
	if err != nil {
		return err
	}
	d.log.line("%s -> %s:%d (%s on %s): sending INCR and checking each reply; %d so far", r.Client, at, redisPort,
		ct.Name, ct.Host, r.Acked)
	d.log.line("ssh -p %d root@%s prints a numbered line every 20 ms; %d so far", sshPort, at, lines)
	return nil
}

// verifySessions stops both sessions and checks that nothing was lost or duplicated.
func (d *demo) verifySessions(ctx context.Context) error {
	r, err := d.count.stop()
	if err != nil {
		return err
	}
	d.result.Count = r
	d.log.line("increments: %d sent, %d acknowledged, a new connection reads %d: %d lost, %d duplicated", r.Sent,
		r.Acked, r.Counter, r.Lost, r.Duplicated)
	allCounted := r.Counter == r.Acked && r.Sent == r.Acked
	if r.Lost != 0 || r.Duplicated != 0 || !allCounted {
		return fmt.Errorf("the counter is %d, but %d increments were acknowledged", r.Counter, r.Acked)
	}
	if _, err := d.runIn(ctx, d.containers[0].Name, ": >"+shellStopFile, ""); err != nil {
		return err
	}
	select {
	case err = <-d.shell.ended:
	case <-ctx.Done():
		err = ctx.Err()
	}
	lines, ended, wrong := d.shell.lines.state()
	d.result.SSHLines = lines
	d.result.SSHGapMS = float64(d.shell.lines.longestGap().Microseconds()) / 1000
	switch {
	case wrong != nil:
		return fmt.Errorf("the ssh session lost data: %w", wrong)
	case err != nil || !ended:
		return fmt.Errorf("the ssh session closed early: %w", err)
	}
	d.log.line("ssh: all %d lines arrived in order", lines)
	return nil
}

// initStartTimes returns when PID 1 of each of the containers on a host was started, in clock ticks of the machine: it
// changes when a container is started again.
func (d *demo) initStartTimes(ctx context.Context, host string) (map[string]int, error) {
	st, err := d.status(ctx, host)
	if err != nil {
		return nil, err
	}
	born := map[string]int{}
	for _, ct := range st.Containers {
		if ct.Host != host {
			continue
		}
		text, err := d.runIn(ctx, ct.Name, "cut -d' ' -f22 /proc/1/stat", "")
		if err != nil {
			return nil, err
		}
		if born[ct.Name], err = strconv.Atoi(text); err != nil {
			return nil, fmt.Errorf("failed to read the start time of PID 1 in %s: %w", ct.Name, err)
		}
	}
	return born, nil
}
