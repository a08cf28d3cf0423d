package e2e

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/fault"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// disruption is a change of a host's conditions while a command is held at a step.
type disruption struct {
	name string
	// begin starts the disruption and returns a function that ends it.
	begin func(c *crashLab) (end func())
	// spares reports whether a command must succeed despite the disruption.
	spares func(verb string) bool
	// words must be in the error message of the other commands, if they fail.
	words []string
	code  int
}

// diskFills leaves less disk space than most commands need.
func diskFills(host string, left int) disruption {
	return disruption{
		name:   fmt.Sprintf("the disk has %d bytes", left),
		begin:  func(c *crashLab) func() { return c.fillExcept(host, left) },
		spares: func(verb string) bool { return verb == "create" || verb == "stop" || verb == "destroy" },
		words:  []string{"no space is left", host}, code: 1,
	}
}

// templateRemoved replaces the victim's template, removes its name and collects the unused copies.
func templateRemoved() disruption {
	return disruption{
		name: "the template is replaced and deleted",
		begin: func(c *crashLab) func() {
			c.t.Helper()
			if r := c.at(c.entryHost(), bytes.NewReader(c.uniqueArchive()), "template", "import", "busybox",
				"-"); r.code != 0 {
				c.t.Fatal(r)
			}
			c.vz("template", "rm", "busybox")
			if r := c.try("template", "gc", "--older",
				"0s"); r.code != 0 && !strings.Contains(r.stderr, "a template transfer is in progress") {
				c.t.Fatal(r)
			}
			return func() {
				c.t.Helper()
				if r := c.at(c.entryHost(), bytes.NewReader(busyboxTar(c.t)), "template", "import", "busybox",
					"-"); r.code != 0 {
					c.t.Fatal(r)
				}
			}
		},
		spares: func(verb string) bool { return verb != "create" && verb != "reinstall" },
		words:  []string{"template", "busybox"}, code: 3,
	}
}

// fillDiskDuringCommands fills a host's disk at every step of the commands for containers and templates.
func (c *crashLab) fillDiskDuringCommands(host string) {
	c.t.Helper()
	c.entry = host
	defer func() { c.entry = "" }()
	for _, h := range c.lab.Hosts() {
		if h != host {
			c.vz("host", "cordon", h)
			defer c.vz("host", "activate", h)
		}
	}
	random, all, only := seededRandom(c.t), commandCases(), testenv.Only(c.t)
	all = slices.DeleteFunc(all,
		func(v commandCase) bool { return v.args[0] == "exec" || !only.MatchString(v.String()) })
	for _, v := range all {
		var points []injection
		c.subtest(func() { points = c.steps(v) })
		points = slices.DeleteFunc(points, func(h injection) bool { return h.action != fault.Kill })
		random.Shuffle(len(points), func(i, j int) { points[i], points[j] = points[j], points[i] })
		for _, h := range points {
			c.subtest(func() { c.disrupt(v, h, diskFills(host, random.IntN(2)*random.IntN(2*bigSize))) })
		}
	}
}

// disrupt starts a disruption when a command reaches a step. The command must succeed or fail with one clear error. It
// must leave nothing incomplete, even while the disruption lasts, and a later retry must succeed.
func (c *crashLab) disrupt(v commandCase, h injection, t disruption) {
	c.t.Helper()
	h.action = fault.Hold
	hostOf, began := roles{localRole: c.entryHost()}, time.Now()
	what := fmt.Sprintf("%s: from %s#%d on %s", v, h.point, h.passage, t.name)
	c.prepare(v)
	c.arm(hostOf, h)
	defer c.disarm()
	ended := make(chan result, 1)
	go func() { ended <- c.runCommand(v) }()
	c.awaitHold(hostOf, h, ended)
	end := sync.OnceFunc(t.begin(c))
	defer end()
	c.release(hostOf, h)
	first := <-ended
	if first.code != 0 {
		c.checkFailure(first, t.code, t.words, what)
		v.afterFailure = cluster.Failed
		if t.spares(v.args[0]) {
			c.t.Errorf("%s: the command failed but should have succeeded", what)
		}
	}
	c.waitFor(what+": a consistent state", recoveryTimeout, func() error { return c.checkConsistent(v) })
	end()
	c.retry(v, what)
	c.t.Logf("%s: %d, %q, %.1f s", what, first.code, first.stderr, time.Since(began).Seconds())
}
