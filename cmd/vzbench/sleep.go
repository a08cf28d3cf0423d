package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Sizes of the sleep cases.
const (
	sitesPool    = "10.90.0.0/22" // the LAN has too few addresses
	siteRAM      = 256 << 20
	sitesOffered = 7680 << 20
	sitesAtOnce  = 20
)

// sites is a host with containers that run systemd, sshd and nginx.
type sites struct {
	*bench
	all []api.Container
}

func (b *bench) newSites(ctx context.Context) (*sites, error) {
	err := b.up(ctx, lab.Options{Hosts: 1, RAM: sitesOffered, Disk: idleOffered})
	if err == nil {
		err = b.ours.importTemplate(ctx, "nginx")
	}
	if err == nil {
		_, err = b.ours.exec(ctx, lab.Outside, "ip", "route", "add", sitesPool, "via", b.lab.Address(b.owner))
	}
	s := &sites{bench: b}
	if err == nil {
		err = s.ours.do(ctx, "network", "create", "sites", "--routed", "--pool", sitesPool)
	}
	if err == nil {
		err = s.ours.do(ctx, "settings", "set", "--sleep-percent", "3")
	}
	return s, err
}

// add starts n containers, and waits until each has booted.
func (s *sites) add(ctx context.Context, n int) ([]api.Container, error) {
	for range n {
		id := strconv.Itoa(s.newID())
		err := s.ours.do(ctx, "run", id, "--template", "nginx", "--network", "sites", "--ram",
			strconv.Itoa(siteRAM>>20)+"M", "--cpus", "1", "--wait")
		if err == nil { // as on a server that only has a site
			_, err = s.ours.in(s.nextID)(ctx, nil, "systemctl", "disable", "--now", "redis-server")
		}
		if err != nil {
			return nil, err
		}
		c, err := s.client().Container(ctx, id)
		if err != nil {
			return nil, err
		}
		s.all = append(s.all, c)
	}
	return s.all[len(s.all)-n:], nil
}

// sleep puts containers to sleep.
func (s *sites) sleep(ctx context.Context, all ...api.Container) error {
	for _, c := range all {
		if _, err := s.client().Action(ctx, c.Key(), "sleep", api.ActionRequest{}); err != nil {
			return err
		}
	}
	return nil
}

// visit is one request from outside.
type visit struct {
	ms            float64 // until the first byte
	retransmitted float64 // segments
}

// get requests the page of a container once.
func (s *sites) get(c api.Container) (visit, error) { return getPage(s.lab, c) }

// getPage requests the page of a container in a lab once, from outside.
func getPage(l *lab.Lab, c api.Container) (v visit, err error) {
	pid, err := l.InitPID(lab.Outside)
	var conn net.Conn
	var begin time.Time
	if err == nil {
		err = network.InNamespace(pid, func() (err error) {
			begin = time.Now()
			conn, err = net.DialTimeout("tcp", addressOf(c)+":80", time.Minute)
			return err
		})
	}
	if err != nil {
		return v, fmt.Errorf("%s: %w", c.Ref(), err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	_, _ = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n") // the read reports the error
	_, err = conn.Read(make([]byte, 1))
	v.ms = ms(time.Since(begin))
	page, rest := io.ReadAll(conn)
	if err := errors.Join(err, rest); err != nil || !strings.Contains(string(page), "</html>") {
		return v, fmt.Errorf("%s sent %d bytes: %w", c.Ref(), len(page), err)
	}
	raw, _ := conn.(*net.TCPConn).SyscallConn()
	return v, raw.Control(func(fd uintptr) {
		info, _ := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		v.retransmitted = float64(info.Total_retrans)
	})
}

// wake alternates the wake of one container with the start of another, and then wakes many at once.
func wake(ctx context.Context, b *bench, runs int) ([]result, error) {
	s, err := b.newSites(ctx)
	if err != nil {
		return nil, err
	}
	if _, err := s.add(ctx, 1+b.sized(sitesAtOnce)); err != nil {
		return nil, err
	}
	started := s.all[0]
	many := s.all[1:]
	var wakes, starts, slowest []float64
	var retransmitted float64
	for range runs {
		if err := s.sleep(ctx, many...); err != nil {
			return nil, err
		}
		if err := s.ours.do(ctx, "stop", started.Key()); err != nil {
			return nil, err
		}
		v, err := s.get(many[0])
		if err != nil {
			return nil, err
		}
		begin := time.Now()
		err = s.ours.do(ctx, "start", started.Key())
		if err == nil {
			err = waitUntil(ctx, "nginx", 5*time.Millisecond, func() (bool, error) {
				_, err := s.get(started)
				return err == nil, nil
			})
		}
		wakes = append(wakes, v.ms)
		starts = append(starts, ms(time.Since(begin)))
		retransmitted += v.retransmitted
		if err := errors.Join(err, waitForSystemd(ctx, b.ours.in(started.ID))); err != nil {
			return nil, err
		}
	}
	for range b.sized(5) {
		err := s.sleep(ctx, many...)
		took := make([]float64, len(many))
		failed := make([]error, len(many))
		var wg sync.WaitGroup
		for i, c := range many {
			wg.Go(func() {
				v, err := s.get(c)
				took[i] = v.ms
				failed[i] = err
			})
		}
		wg.Wait()
		if err := errors.Join(append(failed, err)...); err != nil {
			return nil, err
		}
		slowest = append(slowest, percentile(took, 100))
	}
	return []result{
		compare("wake", wakes, starts),
		absolute("wake-retransmissions", "segments", retransmitted),
		compare("wake-twenty", slowest, wakes),
	}, nil
}

// wakeAtRandom sends requests at random moments to containers that fall asleep again and again.
func wakeAtRandom(ctx context.Context, b *bench, runs int) ([]result, error) {
	const containers, longestPause = 2, time.Second // about twice as long as it takes to fall asleep
	s, err := b.newSites(ctx)
	if err == nil {
		_, err = s.add(ctx, containers)
	}
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	var failed, retransmitted float64
	var interrupted int
	var wg sync.WaitGroup
	for _, c := range s.all {
		wg.Go(func() {
			for i := 0; i < b.sized(runs)/containers && ctx.Err() == nil; i++ {
				asleep := make(chan error, 1)
				go func() { asleep <- s.sleep(ctx, c) }()
				_ = wait.Sleep(ctx, rand.N(longestPause))
				early := len(asleep) == 0
				v, err := s.get(c)
				<-asleep // a refusal is right if the request came first
				mu.Lock()
				if early {
					interrupted++
				}
				retransmitted += v.retransmitted
				if err != nil {
					failed++
					logf("a request failed: %v", err)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	logf("%d requests came while the container was falling asleep", interrupted)
	return []result{
		absolute("wake-random-failed", "requests", failed),
		absolute("wake-random-retransmissions", "segments", retransmitted),
	}, errors.Join(ctx.Err(), s.checkNotRestarted(ctx))
}

// checkNotRestarted fails unless each container has kept its processes, and had none killed for lack of memory.
func (s *sites) checkNotRestarted(ctx context.Context) error {
	for _, c := range s.all {
		now, err := s.client().Container(ctx, c.Key())
		if err != nil {
			return err
		}
		healthy := now.State == cluster.Running || now.State == cluster.Sleeping
		if now.Restarted != 0 || now.Detail != "" || !healthy {
			return fmt.Errorf("%s is %s after %d restarts: %s", c.Ref(), now.State, now.Restarted, now.Detail)
		}
	}
	return nil
}

// density visits ten times as many containers as fit on the host, and measures what a sleeping one costs.
func density(ctx context.Context, b *bench, _ int) ([]result, error) {
	s, err := b.newSites(ctx)
	if err != nil {
		return nil, err
	}
	count := max(b.sized(300), 2*sitesAtOnce)
	var awake, used []float64 // before each batch; the first one also pays for the template
	for len(s.all) < count {
		used = append(used, usedMemory())
		added, err := s.add(ctx, min(count-len(s.all), sitesAtOnce))
		if err != nil {
			return nil, err
		}
		awake = append(awake, (usedMemory()-last(used))/float64(len(added)))
		for _, c := range added {
			if err == nil {
				err = s.ours.do(ctx, "set", c.Key(), "--sleep-after", "1h")
			}
			if err == nil {
				err = s.sleep(ctx, c)
			}
		}
		logf("%d containers sleep, and the machine uses %.0f KiB", len(s.all), usedMemory())
		if err != nil {
			return nil, err
		}
	}
	asleep := (usedMemory() - used[1]) / float64(count-sitesAtOnce)
	var took []float64
	for _, i := range rand.Perm(count) {
		v, err := s.get(s.all[i])
		if err != nil {
			return nil, err
		}
		took = append(took, v.ms)
	}
	return []result{
		compare("density-first-byte", took, nil),
		compare("density-memory-each", []float64{asleep}, awake[1:]).withUnit("KiB"),
	}, s.checkNotRestarted(ctx)
}

// usedMemory returns the KiB that this machine's processes and kernel hold, without caches. MemFree is too coarse: it
// omits the free pages that each CPU keeps.
func usedMemory() (kib float64) {
	text, _ := os.ReadFile("/proc/meminfo")
	for field := range strings.FieldsSeq("AnonPages Shmem SUnreclaim PageTables Percpu VmallocUsed") {
		mib, _ := parseMemory(string(text), field)
		kib += mib * 1024
	}
	return kib
}

// sleeper is a case in which the builds put an idle Debian with nginx to sleep, and wake it.
type sleeper struct {
	suffix string // of the names of the case and its results
	source string // a command whose output a further process keeps in its memory; may be empty
	mib    int    // of that output
}

// sleeperCases returns a small container, and three with further memory: one that cannot be compressed, one with nearly
// as much as a sleep compresses on two cores, and one with much more.
func sleeperCases() (cases []benchmark) {
	const text = "while tar -c /usr/share/perl5 /usr/share/doc /usr/lib/systemd /var/lib/dpkg; do :; done"
	for _, s := range []sleeper{
		{},
		{"-random", "cat /dev/urandom", 256},
		{"-files", text, 20},
		{"-large", text, 512},
	} {
		cases = append(cases, benchmark{name: "sleep-and-wake" + s.suffix, set: "sleep", runs: 20, run: s.compare})
	}
	return cases
}

// holdOutput starts a service that reads $1 MiB from the command $0, and waits until it has them.
const holdOutput = `systemd-run -q perl -e 'open F, "-|", $ARGV[0]; read F, $kept, $ARGV[1] << 20;
	open R, ">/run/held"; close F; sleep' "$0" "$1"
	until [ -e /run/held ]; do sleep 0.1; done`

// compare compares the builds by the time in which the container falls asleep, by its saved memory on disk, and by its
// first byte after that.
func (s sleeper) compare(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 1)
	if err != nil {
		return nil, err
	}
	for _, v := range builds {
		if err := v.importTemplate(ctx, "nginx"); err != nil {
			return nil, err
		}
		if err := v.do(ctx, "run", "site", "--template", "nginx", "--ram", "2G", "--wait"); err != nil {
			return nil, err
		}
		if s.source == "" {
			continue
		}
		mib := strconv.Itoa(b.sized(s.mib))
		if err := v.do(ctx, "exec", "site", "--", "sh", "-ec", holdOutput, s.source, mib); err != nil {
			return nil, err
		}
	}

	sleeps := samples{}
	sizes := samples{}
	wakes := samples{}
	err = alternate(builds, pairs, func(v *build) error {
		l, err := lab.Open(v.labName())
		if err != nil {
			return err
		}
		var c api.Container
		if err := v.decode(ctx, &c, "show", "site"); err != nil {
			return err
		}
		took, err := v.timed(ctx, "sleep", "site")
		if err != nil {
			return err
		}
		sleeps.add(v, took)
		var disks []api.Disk
		if err := v.decode(ctx, &disks, "df", "site"); err != nil {
			return err
		}
		for _, d := range disks {
			sizes.add(v, float64(d.Memory)/(1<<20))
		}
		if err := wait.Sleep(ctx, time.Second); err != nil { // the kernel frees the namespaces in the background
			return err
		}
		first, err := getPage(l, c)
		wakes.add(v, first.ms)
		return errors.Join(err, wait.Sleep(ctx, time.Second)) // for the end of the connection and of the wake
	})
	return []result{
		sleeps.compare("falling-asleep" + s.suffix),
		sizes.compare("saved-memory" + s.suffix).withUnit("MiB"),
		wakes.compare("first-byte" + s.suffix),
	}, err
}
