package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

// Options configures a lab.
type Options struct {
	Hosts  int
	Binary string // the vzcluster binary to copy into the machines
	Memory int64  // bytes per machine

	Cache      string            // of the image; empty: DefaultCache
	Ahead      []time.Duration   // how far each host's wall clock is ahead of this machine's
	HeadStart  time.Duration     // the time between the boots of the first host and the others
	CPUs       []CPU             // of each host; may be shorter than Hosts; with a model, the lab is emulated
	Suites     map[int]string    // by the index of a host, its Debian release if that is not "trixie"
	Packages   []string          // Debian packages to install besides the agent's dependencies
	Encrypt    bool              // the default network is an encrypted overlay, instead of the LAN
	NoProfiles bool              // load no AppArmor profiles, which saves ten seconds of an emulated boot
	Progress   func(step string) // called before each step; may be nil
}

// Lab is a cluster of machines.
type Lab struct {
	dir      string
	lock     *os.File // holds the lock on dir while the lab is in use
	images   []Image  // one for each machine
	lan      *lan
	machines []*Machine
}

// Up boots the machines and joins them into one cluster.
func Up(ctx context.Context, o Options) (*Lab, error) {
	if err := CheckHost(); err != nil {
		return nil, err
	}
	if o.Cache == "" {
		o.Cache = DefaultCache
	}
	if o.Progress == nil {
		o.Progress = func(string) {}
	}
	copies, texts, err := agentFiles(o.Binary, o.Hosts)
	if err != nil {
		return nil, err
	}
	l, err := up(ctx, o, copies, texts, func(i int) (Image, error) {
		suite := cmp.Or(o.Suites[i], "trixie")
		if len(o.Packages) == 0 {
			return Ensure(ctx, o.Cache, suite)
		}
		return Ensure(ctx, o.Cache, suite, append([]string{agentPackages}, o.Packages...)...)
	})
	if err != nil {
		return nil, err
	}
	o.Progress("cluster")
	if err := l.Form(ctx, api.InitRequest{Encrypt: o.Encrypt}); err != nil {
		return nil, errors.Join(err, l.Down())
	}
	return l, nil
}

// FreshOptions configures machines on which nothing of vzcluster is installed.
type FreshOptions struct {
	Suites []string // the Debian release of each machine, such as "trixie"
	// Debian packages to install in the image, because the machines reach no mirror; empty: what the agent needs
	Packages []string
	Files    map[string]string // a name below /opt/lab on the machines, and the file of this machine to put there
	Memory   int64             // bytes per machine
	CPUs     []CPU             // as in Options
	Progress func(step string) // called before each step
}

// UpFresh boots machines with a fresh Debian, and returns when they accept SSH connections.
func UpFresh(ctx context.Context, o FreshOptions) (*Lab, error) {
	if err := CheckHost(); err != nil {
		return nil, err
	}
	return up(ctx, Options{Hosts: len(o.Suites), Memory: o.Memory, CPUs: o.CPUs, Progress: o.Progress}, o.Files, nil,
		func(i int) (Image, error) { return Ensure(ctx, DefaultCache, o.Suites[i], o.Packages...) })
}

// up boots machines with the files of buildPayload. image returns the image of the machine with an index.
func up(
	ctx context.Context, o Options, copies, texts map[string]string, image func(i int) (Image, error),
) (_ *Lab, err error) {
	l := &Lab{}
	if l.dir, l.lock, err = newDir(); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, l.Down())
		}
	}()
	o.Progress("image")
	for n := 1; n <= o.Hosts; n++ {
		disk, err := image(n - 1)
		if err != nil {
			return nil, err
		}
		l.images = append(l.images, disk)
		m := &Machine{Name: hostName(n), Address: hostAddress(n), index: n}
		m.dir = filepath.Join(l.dir, m.Name)
		if n <= len(o.Ahead) {
			m.ahead = o.Ahead[n-1]
		}
		if n <= len(o.CPUs) {
			m.cpu = o.CPUs[n-1]
		}
		if o.NoProfiles {
			m.cpu.KernelArgs += " systemd.mask=apparmor.service"
		}
		if err := os.Mkdir(m.dir, 0o700); err != nil {
			return nil, err
		}
		l.machines = append(l.machines, m)
	}
	accelerator := Emulation // KVM cannot add instructions to the real CPU, nor remove them
	if !slices.ContainsFunc(o.CPUs, func(c CPU) bool { return c.Model != "" }) {
		kvmWorks := func(ctx context.Context) bool { return KVM.boots(ctx, l.images[0]) }
		accelerator = chooseAccelerator(ctx, cmp.Or(o.Cache, DefaultCache), kvmWorks)
	}
	for _, m := range l.machines {
		m.accelerator = accelerator
	}
	o.Progress("programs")
	if err := l.buildPayload(ctx, copies, texts); err != nil {
		return nil, err
	}
	if l.lan, err = newLAN(); err != nil {
		return nil, err
	}
	o.Progress("boot")
	if err := l.bootAll(ctx, o.Memory, o.HeadStart); err != nil {
		return nil, err
	}
	return l, nil
}

// newDir creates and locks a lab's directory. It first removes the directories of labs whose process was killed.
func newDir() (string, *os.File, error) {
	const pattern = "/var/tmp/vzvm-*"
	if err := removeUnused(pattern); err != nil {
		return "", nil, err
	}
	dir, err := os.MkdirTemp(filepath.Dir(pattern), filepath.Base(pattern))
	if err != nil {
		return "", nil, err
	}
	lock, err := lockDir(dir, unix.LOCK_EX|unix.LOCK_NB)
	return dir, lock, err
}

// bootAll boots the first machine, and the others after headStart. It returns when all are reachable.
func (l *Lab) bootAll(ctx context.Context, memory int64, headStart time.Duration) error {
	for n, m := range l.machines {
		if err := m.boot(l.images[n], l.payload(), memory, l.lan); err != nil {
			return err
		}
		if n == 0 {
			if err := m.sleep(ctx, headStart); err != nil {
				return err
			}
		}
	}
	var g errgroup.Group
	for _, m := range l.machines {
		g.Go(func() error { return m.connect(ctx, l.dir, l.lan) })
	}
	return g.Wait()
}

// Machines returns the hosts, host1 first.
func (l *Lab) Machines() []*Machine { return l.machines }

// Accelerator returns how the machines run.
func (l *Lab) Accelerator() Accelerator { return l.machines[0].accelerator }

// Dial opens a TCP connection from the LAN's gateway.
func (l *Lab) Dial(ctx context.Context, address string) (net.Conn, error) {
	return l.lan.dial(ctx, address)
}

// OnLAN calls f on a thread in the network namespace of the LAN, whose interfaces carry all traffic between machines.
func (l *Lab) OnLAN(f func() error) error { return l.lan.do(f) }

// Client returns a client for the machine's agent.
func (m *Machine) Client() (*client.Client, error) { return client.New("unix://"+m.Socket(), nil) }

// Form joins all hosts into one cluster and waits until it has its voters. Up calls it, and UpFresh does not.
func (l *Lab) Form(ctx context.Context, init api.InitRequest) error {
	first, err := l.machines[0].Client()
	if err != nil {
		return err
	}
	defer first.Close()
	for _, m := range l.machines {
		if err := m.waitReady(ctx); err != nil {
			return err
		}
	}
	if _, err := first.Init(ctx, init); err != nil {
		return fmt.Errorf("failed to create the cluster: %w", err)
	}
	for _, m := range l.machines[1:] {
		if err := l.join(ctx, first, m); err != nil {
			return err
		}
	}
	return l.machines[0].waitStatus(ctx, func(st api.Status) bool {
		voters := 0
		for _, h := range st.Hosts {
			if h.Voter && h.Alive {
				voters++
			}
		}
		return len(st.Hosts) == len(l.machines) && voters == cluster.VotersFor(len(l.machines)) && st.Leader != ""
	})
}

// join retries until it succeeds, because an emulated host on a busy machine can exceed the agent's timeouts.
func (l *Lab) join(ctx context.Context, first *client.Client, m *Machine) error {
	c, err := m.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		token, err := first.CreateToken(ctx, 24*time.Hour) // it expires by the clock that is furthest ahead
		if err == nil {
			_, err = c.Join(ctx, api.JoinRequest{Address: l.machines[0].Address + ":7443", Token: token.Token})
		}
		if err == nil {
			return nil
		}
		if st, serr := c.Status(ctx); serr == nil && st.Leader != "" {
			return nil // the join succeeded after the request had timed out
		}
		if perr := m.sleep(ctx, time.Second); perr != nil {
			return errors.Join(fmt.Errorf("failed to join %s to the cluster: %w", m.Name, err), perr)
		}
	}
}

// waitReady waits until the agent responds.
func (m *Machine) waitReady(ctx context.Context) error {
	return m.waitStatus(ctx, func(api.Status) bool { return true })
}

func (m *Machine) waitStatus(ctx context.Context, ok func(api.Status) bool) error {
	c, err := m.Client()
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		st, err := c.Status(ctx)
		if err == nil && ok(st) {
			return nil
		}
		if perr := m.sleep(ctx, 100*time.Millisecond); perr != nil {
			return errors.Join(perr, err)
		}
	}
}

// Down kills the machines and removes everything except the cached image.
func (l *Lab) Down() error {
	var errs []error
	for _, m := range l.machines {
		errs = append(errs, m.kill())
	}
	if l.lan != nil {
		errs = append(errs, l.lan.close())
	}
	for _, image := range l.images {
		errs = append(errs, image.Close())
	}
	return errors.Join(append(errs, os.RemoveAll(l.dir), l.lock.Close())...)
}
