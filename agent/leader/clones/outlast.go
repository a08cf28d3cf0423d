package clones

import (
	"context"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// maxLate bounds the jobs that no request waits for, so that requests with short timeouts cannot fill the memory.
const maxLate = 64

// outlast waits for run until the timeout or the end of the request, and lets it continue afterwards.
func (j *job) outlast(
	request context.Context, run func(context.Context) ([]*cluster.Container, error),
) ([]*cluster.Container, error) {
	request, cancel := context.WithTimeout(request, j.req.Clone.Timeout())
	defer cancel()
	ctx, stop := context.WithTimeout(context.WithoutCancel(request), snapshotLife)
	var made []*cluster.Container
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer stop()
		made, err = run(ctx)
	}()
	select {
	case <-done:
		return made, err
	case <-request.Done():
	}

	hint := "the operation continues; see 'vzcluster ls'"
	if j.late.Add(1) > maxLate {
		stop()
		hint = "too many requests for clones are in progress, so no further ones are created; see 'vzcluster ls'"
	}
	go func() {
		<-done
		j.late.Add(-1)
		if err != nil {
			j.Log.Warn("failed to make clones", "container", j.source.ID, "error", err)
		}
	}()
	return nil, api.Errorf(api.CodeTimeout, hint, "the clones of %s are not ready yet", j.source.Ref())
}
