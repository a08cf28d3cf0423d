package main

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// Paths and port of the load program.
const (
	loadPath    = "/bin/load"
	outsideLoad = "/run/vzbench-load"
	loadPort    = "7000"
)

// loadTemplate creates a busybox template whose init is the load program, holding mib MiB of memory.
func (b *bench) loadTemplate(ctx context.Context, mib int) (string, error) {
	name := fmt.Sprintf("load-%d", mib)
	if _, err := b.client().Template(ctx, name); err == nil {
		return name, nil
	}
	program, err := b.buildProgram(ctx, "load")
	if err != nil {
		return "", err
	}
	if err := b.copyProgram(ctx, lab.Outside, program, outsideLoad); err != nil {
		return "", err
	}
	base, err := template.Build(ctx, "busybox", template.BuildOptions{Log: os.Stderr})
	if err != nil {
		return "", err
	}
	r, w := io.Pipe()
	go func() { w.CloseWithError(withProgram(w, base, program)) }()
	defer r.Close()
	init := strings.Join([]string{loadPath, "serve", loadPort, strconv.Itoa(mib)}, " ")
	_, err = b.client().PutTemplate(ctx, name, url.Values{"init": {init}}, r)
	templateRAM[name] = int64(mib)<<20*5/4 + 64<<20
	return name, err
}

// withProgram copies a template archive to w and adds the program.
func withProgram(w io.Writer, archive, program string) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	z, err := zstd.NewReader(f)
	if err != nil {
		return err
	}
	defer z.Close()
	content, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	out := tar.NewWriter(w)
	for in := tar.NewReader(z); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := out.WriteHeader(h); err != nil {
			return err
		}
		if _, err := io.Copy(out, in); err != nil {
			return err
		}
	}
	if err := out.WriteHeader(&tar.Header{
		Name: strings.TrimPrefix(loadPath, "/"), Mode: 0o755, Size: int64(len(content)),
	}); err != nil {
		return err
	}
	if _, err := out.Write(content); err != nil {
		return err
	}
	return out.Close()
}

// command sends a command to the load program in the container at address.
func (b *bench) command(ctx context.Context, address string, words ...string) error {
	return b.commandAt(ctx, address+":"+loadPort, words...)
}

func (b *bench) commandAt(ctx context.Context, at string, words ...string) error {
	_, err := b.exec(ctx, lab.Outside, nil, append([]string{outsideLoad, "ask", at}, words...)...)
	return err
}

// waitForLoad waits until the load program at ADDRESS:PORT responds.
func (b *bench) waitForLoad(ctx context.Context, at string) error {
	return waitUntil(ctx, "the load program to answer", 20*time.Millisecond, func() (bool, error) {
		return b.commandAt(ctx, at, "dirty", "0") == nil, ctx.Err()
	})
}

// loadContainer is a vzcluster container that runs the load program.
type loadContainer struct {
	api.Container
	address        string
	source, target string
	mode           string // migration mode
	results        []*cluster.MoveResult
}

// createLoad creates a container that holds mib MiB of memory, and waits until its program responds.
func (b *bench) createLoad(ctx context.Context, mib int) (*loadContainer, error) {
	name, err := b.loadTemplate(ctx, mib)
	if err != nil {
		return nil, err
	}
	if _, err := b.prepare(ctx, b.roles.endpoint, name); err != nil {
		return nil, err
	}
	c, err := b.create(ctx, b.roles.owner, name)
	if err != nil {
		return nil, err
	}
	address, _, _ := strings.Cut(c.Addresses[0], "/")
	l := &loadContainer{
		Container: c, address: address, source: b.roles.owner, target: b.roles.endpoint, mode: cluster.ModeLive,
	}
	return l, b.waitForLoad(ctx, address+":"+loadPort)
}

// migrate migrates the container to the other of its two hosts.
func (l *loadContainer) migrate(ctx context.Context, b *bench) (*cluster.MoveResult, error) {
	r, err := b.migrate(ctx, l.ID, l.target, l.mode)
	if err != nil {
		return nil, err
	}
	l.source, l.target = l.target, l.source
	l.results = append(l.results, r)
	b.logf("the agent reports: downtime %.0f ms, total %.0f ms, %.1f MiB;%s", r.DowntimeMS, r.TotalMS,
		float64(r.Bytes)/(1<<20), formatPhases(r))
	return r, nil
}

// sentMiB returns how many MiB each migration sent.
func (l *loadContainer) sentMiB() []float64 {
	var all []float64
	for _, r := range l.results {
		all = append(all, float64(r.Bytes)/(1<<20))
	}
	return all
}

// observeLoad makes the load program at address send stamps, and opens an echo connection to it.
func (b *bench) observeLoad(ctx context.Context, m subject, address, port string) (*subject, error) {
	stamp, err := b.buildProgram(ctx, "stamp")
	if err != nil {
		return nil, err
	}
	if err := b.copyProgram(ctx, lab.Outside, stamp, outsideStamp); err != nil {
		return nil, err
	}
	m.stamps = b.receive(ctx, address, port)
	if err := b.command(ctx, address, "stamp", b.lab.Address(lab.Outside)+":"+port); err != nil {
		return nil, err
	}
	m.openEcho = func() *series { return b.records(ctx, outsideLoad, "echo", address+":"+loadPort) }
	m.echo = m.openEcho()
	now := time.Now().UnixNano()
	if err := m.stamps.waitFor(ctx, "stamps of "+m.name, now); err != nil {
		return &m, err
	}
	return &m, m.echo.waitFor(ctx, "the echo of "+m.name, now)
}

// observedBaseline starts the load program with plain runc on the leader's host, and observes it.
func (b *bench) observedBaseline(ctx context.Context, what string, mib int, copies bool) (*subject, error) {
	name, err := b.loadTemplate(ctx, mib)
	if err != nil {
		return nil, err
	}
	f, err := b.newBaseline(ctx, b.roles.leader, name, plainStyle)
	if err != nil {
		return nil, err
	}
	f.step.Copy = copies
	if _, err := f.start(ctx); err != nil {
		return nil, err
	}
	if err := b.waitForLoad(ctx, baselineAddress+":"+loadPort); err != nil {
		return nil, err
	}
	migrate := func(ctx context.Context) (*cluster.MoveResult, error) {
		_, err := f.do(ctx, "restore-in-place")
		return nil, err
	}
	return b.observeLoad(ctx, subject{caseName: what, name: "baseline", migrate: migrate}, baselineAddress,
		baselinePort)
}
