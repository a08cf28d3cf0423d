package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/template"
)

//go:embed wordpress.sh
var setUpWordPress string

const (
	cloneCount  = 10
	clonePages  = 5 // that each copy serves before its memory is measured
	cloneLimits = "--ram 1G --cpus 0 --disk 0"
)

// cloning is one build with a site to copy.
type cloning struct {
	*build
	source  string
	outside *http.Client
}

// clones compares ten copies of a WordPress site. Our build makes a template of it, starts one container of that, and
// clones that with its memory. The baseline clones the site ten times and boots the clones.
func clones(ctx context.Context, b *bench, pairs int) ([]result, error) {
	builds, err := b.builds(ctx, 1)
	if err != nil {
		return nil, err
	}
	times, disks, memory, saved := samples{}, samples{}, samples{}, samples{}
	var sides []*cloning
	for _, v := range builds {
		c, err := newCloning(ctx, v)
		if err != nil {
			return nil, err
		}
		mib, err := c.savedMemory(ctx)
		if err != nil {
			return nil, err
		}
		saved.add(v, mib)
		sides = append(sides, c)
	}
	preparation, err := sides[0].warmFromTemplate(ctx)
	if err != nil {
		return nil, err
	}
	err = alternate(sides, pairs, func(c *cloning) error {
		cost, err := c.measure(ctx, max(2, b.sized(cloneCount))) // a single clone gets no number
		logf("%s: %+v", c.name, cost)
		times.add(c.build, cost.ms)
		disks.add(c.build, cost.disk)
		memory.add(c.build, cost.memory)
		return err
	})
	return []result{
		disks.compare("clones-disk-each").withUnit("MiB"),
		memory.compare("clones-memory-each").withUnit("MiB"),
		times.compare("clones-all-served"),
		absolute("clones-template-and-first-boot", "ms", preparation),
		saved.compare("clones-saved-memory").withUnit("MiB"),
	}, err
}

// newCloning starts a Debian 13 with the site in its private layer.
func newCloning(ctx context.Context, v *build) (*cloning, error) {
	c := &cloning{build: v, source: "site"}
	var err error
	if c.outside, err = clientOutside(v); err != nil {
		return nil, err
	}
	if err := v.importTemplate(ctx, "debian-13"); err != nil {
		return nil, err
	}
	if err := c.start(ctx, "debian-13"); err != nil {
		return nil, err
	}
	// The lab has no network, so the files come from a template that has the packages.
	full, err := template.Build(ctx, "debian-13", template.BuildOptions{
		Log: os.Stderr, Include: []string{
			"apache2", "libapache2-mod-php", "mariadb-server", "wordpress", "wordpress-theme-twentytwentyfive",
		},
	})
	if err != nil {
		return nil, err
	}
	for _, files := range []string{"--skip-old-files ./etc ./usr ./var", "./etc/passwd ./etc/group ./etc/shadow"} {
		if err := c.extract(ctx, full, files); err != nil {
			return nil, err
		}
	}
	err = v.runAll(ctx, []string{"exec", c.source, "--", "ldconfig"}, []string{"stop", c.source},
		[]string{"start", c.source, "--wait"}, []string{"exec", c.source, "--", "sh", "-c", setUpWordPress})
	if err != nil {
		return nil, err
	}
	return c, c.visit(ctx, clonePages, c.source)
}

func (c *cloning) start(ctx context.Context, from string) error {
	return c.do(ctx, append([]string{"run", c.source, "--template", from, "--wait"}, strings.Fields(cloneLimits)...)...)
}

func (c *cloning) extract(ctx context.Context, archive, files string) error {
	packed, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer packed.Close()
	plain, err := zstd.NewReader(packed)
	if err != nil {
		return err
	}
	defer plain.Close()
	_, err = c.run(ctx, plain, "exec", c.source, "--", "sh", "-c", "tar -x -C / --numeric-owner "+files)
	return err
}

// clientOutside returns an HTTP client on the outside machine of a lab.
func clientOutside(v *build) (*http.Client, error) {
	l, err := lab.Open(v.labName())
	if err != nil {
		return nil, err
	}
	pid, err := l.InitPID(lab.Outside)
	dial := func(_ context.Context, kind, address string) (conn net.Conn, _ error) {
		err := network.InNamespace(pid, func() (err error) {
			conn, err = net.DialTimeout(kind, address, time.Second)
			return err
		})
		return conn, err
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}, err
}

// visit waits until each container has served the front page so many times. Each has a client of its own.
func (c *cloning) visit(ctx context.Context, pages int, names ...string) error {
	var clients errgroup.Group
	for _, name := range names {
		clients.Go(func() error { return c.visitOne(ctx, pages, name) })
	}
	return clients.Wait()
}

func (c *cloning) visitOne(ctx context.Context, pages int, name string) error {
	var shown struct{ Addresses []string }
	if err := c.decode(ctx, &shown, "show", name); err != nil {
		return err
	}
	address, _, _ := strings.Cut(shown.Addresses[0], "/")
	served := func() (bool, error) { return c.serves(ctx, address), ctx.Err() }
	for range pages {
		if err := waitWithin(ctx, copyTimeout, "a page of "+name, 200*time.Millisecond, served); err != nil {
			return err
		}
	}
	return nil
}

// serves reports whether the front page arrives with the post that only the database has.
func (c *cloning) serves(ctx context.Context, address string) bool {
	request, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address, nil) // the URL is valid
	request.Host = "site.test"
	response, err := c.outside.Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	page, _ := io.ReadAll(response.Body)
	return strings.Contains(string(page), "Hello world!")
}

// usedDisk returns the MiB that the files of a pattern take in the host's data directory.
func (c *cloning) usedDisk(ctx context.Context, pattern string) (float64, error) {
	unix.Sync()
	out, err := c.exec(ctx, "host1", "sh", "-c", "du -xkc "+hostData+pattern+" | tail -n 1 | cut -f 1")
	if err != nil {
		return 0, err
	}
	kib, err := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
	return kib / 1024, err
}

// savedMemory returns the MiB that the memory of the sleeping site takes on disk once that no longer shrinks.
func (c *cloning) savedMemory(ctx context.Context) (mib float64, _ error) {
	if err := c.do(ctx, "sleep", c.source); err != nil {
		return 0, err
	}
	err := waitUntil(ctx, "the saved memory to settle", 5*time.Second, func() (_ bool, err error) {
		before := mib
		mib, err = c.usedDisk(ctx, "/containers/*/saved")
		return mib == before, err
	})
	if err != nil {
		return 0, err
	}
	return mib, c.visit(ctx, 1, c.source)
}

// warmFromTemplate replaces the site with a container of a template of it, and returns the time in ms.
func (c *cloning) warmFromTemplate(ctx context.Context) (float64, error) {
	begin := time.Now()
	err := c.runAll(ctx, []string{"stop", c.source}, []string{"template", "create", "site", "--from", c.source})
	if err != nil {
		return 0, err
	}
	c.source = "warm"
	if err := c.start(ctx, "site"); err != nil {
		return 0, err
	}
	err = c.visit(ctx, clonePages, c.source)
	return ms(time.Since(begin)), err
}

// cloneCost has the time until all copies have served a page, and the MiB of each.
type cloneCost struct{ ms, disk, memory float64 }

func (c *cloning) measure(ctx context.Context, count int) (cost cloneCost, _ error) {
	var names []string
	var commands, removals [][]string
	for i := range count {
		names = append(names, fmt.Sprint("copy-", i+1))
		commands = append(commands, []string{"clone", c.source, names[i], "--start"})
		removals = append(removals, destroyCommand(names[i]))
	}
	if c.source == "warm" {
		commands = [][]string{{"clone", c.source, "copy", "--memory", "--count", strconv.Itoa(count)}}
	}
	before, err := c.usedDisk(ctx, "")
	if err != nil {
		return cost, err
	}

	begin := time.Now()
	if err := c.runAll(ctx, commands...); err != nil {
		return cost, err
	}
	if err := c.visit(ctx, 1, names...); err != nil {
		return cost, err
	}
	cost.ms = ms(time.Since(begin))

	if err := c.visit(ctx, clonePages, names...); err != nil {
		return cost, err
	}
	after, err := c.usedDisk(ctx, "")
	if err != nil {
		return cost, err
	}
	cost.disk = (after - before) / float64(count)
	for _, name := range names {
		mib, err := c.usedMemory(ctx, name)
		if err != nil {
			return cost, err
		}
		cost.memory += mib / float64(count)
	}
	return cost, c.runAll(ctx, removals...)
}

// usedMemory returns the MiB that are charged to a container, with its page cache.
func (c *cloning) usedMemory(ctx context.Context, name string) (float64, error) {
	info, err := c.run(ctx, nil, "exec", name, "--", "cat", "/proc/meminfo")
	if err != nil {
		return 0, err
	}
	total, err := parseMemory(string(info), "MemTotal")
	if err != nil {
		return 0, err
	}
	free, err := parseMemory(string(info), "MemFree")
	return total - free, err
}
