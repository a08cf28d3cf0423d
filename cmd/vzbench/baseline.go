package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"time"
)

// baseline is a container that is started and migrated with plain runc, inside one lab host.
type baseline struct {
	b    *bench
	host string
	step step // the fields that all of its steps share
}

// newBaseline returns a baseline for a template on a host. It does not create the container.
func (b *bench) newBaseline(ctx context.Context, host, template string, mounts mountStyle) (*baseline, error) {
	p, err := b.prepare(ctx, host, template)
	if err != nil {
		return nil, err
	}
	return &baseline{b: b, host: host, step: step{
		Slot: "A", Tree: p.tree, UID: p.uid, Config: p.config, Mounts: mounts,
		NIC: nic{Port: "vzbase0", Bridge: "vzbr0", MAC: "02:00:00:00:00:77", Address: baselineAddress + "/16"},
	}}, nil
}

// baselineAddress is in the LAN, but outside the cluster's pool.
const baselineAddress = "10.77.251.7"

// do runs a step on the baseline's host.
func (f *baseline) do(ctx context.Context, verb string) (stepResult, error) {
	o := f.step
	o.Verb = verb
	return f.b.runStep(ctx, f.host, o)
}

// runStep runs a step on a host, through the copy of this program there.
func (b *bench) runStep(ctx context.Context, host string, o step) (stepResult, error) {
	in, err := json.Marshal(o)
	if err != nil {
		return stepResult{}, fmt.Errorf("failed to encode a step: %w", err)
	}
	out, err := b.exec(ctx, host, bytes.NewReader(in), hostSelf, stepArg)
	if err != nil {
		return stepResult{}, err
	}
	var d stepResult
	if err := json.Unmarshal(out, &d); err != nil {
		return stepResult{}, fmt.Errorf("failed to decode the result of %s on %s: %w", o.Verb, host, err)
	}
	if d.Error != "" {
		return d, fmt.Errorf("baseline step %s failed on %s: %s", o.Verb, host, d.Error)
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

// migrate migrates the container to the other slot.
func (f *baseline) migrate(ctx context.Context) (stepResult, error) {
	d, err := f.do(ctx, "migrate")
	if err == nil {
		f.step.Slot = otherSlot(f.step.Slot)
	}
	return d, err
}

// stop removes the container, in any state.
func (f *baseline) stop(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	_, err := f.do(ctx, "stop")
	return err
}

// run runs a command in the container and returns its standard output.
func (f *baseline) run(ctx context.Context, stdin io.Reader, args ...string) ([]byte, error) {
	var out, errs bytes.Buffer
	command := append([]string{"runc", "--root", filepath.Join(baselineState, f.step.Slot), "exec", baselineName},
		args...)
	code, err := f.b.lab.Exec(ctx, f.host, command, stdin, &out, &errs)
	return out.Bytes(), commandError(args, code, err, errs.String())
}
