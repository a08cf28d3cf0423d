package vzctl

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
)

// mount mounts the root of a stopped container on its host.
func (t *tool) mount(ctx context.Context, ct string, args []string) error {
	var skip bool
	if err := noArgs(parse(args, []option{flag("skip-fsck", &skip)})); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if up(c) {
		return fail(codeMounted, "Container is already mounted: it is running")
	}
	r, err := t.cl.Mount(ctx, id(c), "")
	if err != nil {
		return classify(err, codeMount)
	}
	t.printf("Container is mounted")
	t.printf("VE_ROOT=%s on %s", r.Path, r.Host)
	return nil
}

func (t *tool) umount(ctx context.Context, ct string, args []string) error {
	if err := noArgs(parse(args, nil)); err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if up(c) {
		return fail(codeRunning, "Container is running -- stop it first")
	}
	if err := t.cl.Unmount(ctx, id(c), ""); err != nil {
		return classify(err, codeUmount)
	}
	t.printf("Container is unmounted")
	return nil
}

// snapshotMount mounts a snapshot at the path that the agent chooses. It ignores --target.
func (t *tool) snapshotMount(ctx context.Context, ct string, args []string) error {
	return t.withSnapshot(ctx, ct, args, codeSnapMount, func(c api.Container, s snapshotArgs) error {
		r, err := t.cl.Mount(ctx, id(c), s.id)
		if err != nil {
			return err
		}
		if s.target != "" && s.target != r.Path {
			t.warn("Warning: --target is ignored: a snapshot is mounted in its container's directory")
		}
		t.printf("Snapshot {%s} is mounted at %s on %s", s.id, r.Path, r.Host)
		return nil
	})
}

func (t *tool) snapshotUmount(ctx context.Context, ct string, args []string) error {
	return t.withSnapshot(ctx, ct, args, codeSnapUmount, func(c api.Container, s snapshotArgs) error {
		if err := t.cl.Unmount(ctx, id(c), s.id); err != nil {
			return err
		}
		t.printf("Snapshot {%s} is unmounted", s.id)
		return nil
	})
}

// withSnapshot looks up the snapshot that args name and calls do. Failures get the given exit code.
func (t *tool) withSnapshot(
	ctx context.Context, ct string, args []string, code int, do func(api.Container, snapshotArgs) error,
) error {
	s, err := t.parseSnapshotArgs(args, true)
	if err != nil {
		return err
	}
	c, err := t.find(ctx, ct)
	if err != nil {
		return err
	}
	if c.Snapshot(s.id) == nil {
		return fail(code, "Can't find snapshot {%s}", s.id)
	}
	return classify(do(c, s), code)
}
