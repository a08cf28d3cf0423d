package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
)

// baseline is a container of plain runc, or a set of bare processes, inside one lab host.
type baseline struct {
	b    *bench
	host string
	step step // the fields that all of its steps share; its Verb is that of a migration
}

// newBaseline returns a baseline on the owner's host, but does not start it. It takes the unpacked template and the OCI
// spec from an unmeasured container.
func (b *bench) newBaseline(ctx context.Context, template string, o step) (*baseline, error) {
	c, err := b.create(ctx, b.request(b.owner, template))
	if err != nil {
		return nil, err
	}
	t, err := b.client().Template(ctx, template)
	if err != nil {
		return nil, err
	}
	o.Slot = "A"
	o.Tree = hostData + "/templates/" + strings.TrimPrefix(t.Digest, "sha256:") + "/mnt/rootfs"
	o.UID = c.UIDBase
	o.NIC = nic{Port: "vzbase0", Bridge: "vzbr0", MAC: "02:00:00:00:00:77", Address: baselineAddress + "/16"}
	o.Config, err = b.ours.exec(ctx, b.owner, "cat", fmt.Sprintf("%s/containers/%d/bundle/config.json", hostData, c.ID))
	return &baseline{b, b.owner, o}, errors.Join(err, b.destroy(ctx, c))
}

// baselineAddress is in the LAN, but outside the cluster's pool.
const baselineAddress = "10.77.251.7"

// do runs a step on the baseline's host.
func (f *baseline) do(ctx context.Context, verb string) (stepResult, error) {
	o := f.step
	o.Verb = verb
	return f.b.runStep(ctx, f.host, o)
}

// runStep runs a step on a host.
func (b *bench) runStep(ctx context.Context, host string, o step) (stepResult, error) {
	in, err := json.Marshal(o)
	if err != nil {
		return stepResult{}, fmt.Errorf("failed to encode a step: %w", err)
	}
	out, err := b.ours.run(ctx, bytes.NewReader(in), b.ours.on(host, b.options.self, stepArg)...)
	if err != nil {
		return stepResult{}, err
	}
	var d stepResult
	if err := json.Unmarshal(out, &d); err != nil {
		return stepResult{}, fmt.Errorf("failed to decode the result of %s on %s: %w", o.Verb, host, err)
	}
	return d, nil
}

// start prepares a new root file system and starts the container. Only the start is timed.
func (f *baseline) start(ctx context.Context) (stepResult, error) {
	if _, err := f.do(ctx, "prepare"); err != nil {
		return stepResult{}, err
	}
	return f.do(ctx, "start")
}

// migrate checkpoints and restores the container.
func (f *baseline) migrate(ctx context.Context) error {
	_, err := f.do(ctx, f.step.Verb)
	if f.step.Verb == "migrate" {
		f.step.Slot = otherSlot(f.step.Slot)
	}
	return err
}

// stop removes the container, in any state.
func (f *baseline) stop(ctx context.Context) error {
	_, err := f.do(ctx, "stop")
	return err
}

// run runs a command in the container and returns its standard output.
func (f *baseline) run(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	runc := f.b.ours.on(f.host, "runc", "--root", filepath.Join(baselineState, f.step.Slot), "exec", baselineName)
	return f.b.ours.run(ctx, stdin, append(runc, args...)...)
}
