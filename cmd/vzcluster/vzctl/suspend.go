package vzctl

import (
	"context"
	"errors"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// rejectStepOptions parses the options of suspend and resume. It rejects OpenVZ's options that run single checkpoint
// steps or name a dump file.
func (t *tool) rejectStepOptions(args []string) error {
	step := func(name string, value bool) option {
		return option{name: name, value: value, set: func(string) error {
			return errors.New(
				"not supported: suspend and resume run as one step, and the container's host stores the memory",
			)
		}}
	}
	return noArgs(parse(args, []option{
		step("dumpfile", true), step("suspend", false), step("dump", false), step("undump", false), step("kill", false),
		step("resume", false),
		step("context", true), step("flags", true), step("cpu", true), step("keep_pages", false),
		step("unfreeze", false),
	}))
}

// suspend saves a container's memory to its host's disk.
func (t *tool) suspend(ctx context.Context, ct string, args []string) error {
	if err := t.rejectStepOptions(args); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if !running(c) {
		return fail(codeNotRunning, "Container is not running")
	}
	t.printf("Setting up checkpoint...")
	if _, err := t.cl.Action(ctx, id(c), "suspend", api.ActionRequest{Wait: api.Duration(actionTimeout)}); err != nil {
		return classify(err, codeSuspend)
	}
	t.printf("Checkpointing completed successfully")
	t.printf("Container is unmounted")
	return nil
}

// resume resumes a suspended container.
func (t *tool) resume(ctx context.Context, ct string, args []string) error {
	if err := t.rejectStepOptions(args); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	switch {
	case err != nil:
		return err
	case running(c):
		return fail(codeRunning, "Container is already running")
	case c.State != cluster.Suspended:
		return fail(codeResume, "Container is not suspended")
	}
	return t.resumeContainer(ctx, c)
}

func (t *tool) resumeContainer(ctx context.Context, c api.Container) error {
	t.printf("Restoring container ...")
	after, err := t.cl.Action(ctx, id(c), "resume", api.ActionRequest{Wait: api.Duration(actionTimeout)})
	if err != nil {
		return classify(err, codeResume)
	}
	t.printf("Container is mounted")
	if after.Restarted > c.Restarted {
		t.warn("Warning: the saved memory was lost, so the container was started from its disk")
	}
	t.printf("Restoring completed successfully")
	return nil
}
