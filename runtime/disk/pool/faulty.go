package pool

import (
	"context"
	"os"
)

// WithFailpoints returns a Kind whose pools pass the failpoint pool.STEP before each step, such as pool.create, and
// pool.STEP.done after a step that has changed a disk. An error of at fails the step; see fault.Injector.At.
func WithFailpoints(kind Kind, at func(point string) error) Kind {
	return func(d Definition) Managed { return faulty{kind(d), at} }
}

type faulty struct {
	Managed
	at func(point string) error
}

// Unwrap returns the pool without the failpoints.
func (f faulty) Unwrap() Pool { return f.Managed }

func (f faulty) change(step string, do func() error) error {
	if err := f.at("pool." + step); err != nil {
		return err
	}
	if err := do(); err != nil {
		return err
	}
	return f.at("pool." + step + ".done")
}

func (f faulty) Create(ctx context.Context, id string, size int64, reserve bool) error {
	return f.change("create", func() error { return f.Managed.Create(ctx, id, size, reserve) })
}

func (f faulty) Clone(ctx context.Context, from, to string) error {
	return f.change("clone", func() error { return f.Managed.Clone(ctx, from, to) })
}

func (f faulty) Resize(ctx context.Context, id string, size int64, reserve bool) error {
	return f.change("resize", func() error { return f.Managed.Resize(ctx, id, size, reserve) })
}

func (f faulty) Remove(ctx context.Context, id string) error {
	return f.change("remove", func() error { return f.Managed.Remove(ctx, id) })
}

func (f faulty) Open(ctx context.Context, id string, write bool) (*Disk, error) {
	if err := f.at("pool.open"); err != nil {
		return nil, err
	}
	return f.Managed.Open(ctx, id, write)
}

func (f faulty) Attach(ctx context.Context, id string, minor uint32) (*os.File, error) {
	if err := f.at("pool.attach"); err != nil {
		return nil, err
	}
	return f.Managed.Attach(ctx, id, minor)
}

func (f faulty) List(ctx context.Context) (Listing, error) {
	if err := f.at("pool.list"); err != nil {
		return Listing{}, err
	}
	return f.Managed.List(ctx)
}
