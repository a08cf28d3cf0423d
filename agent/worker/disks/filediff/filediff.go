// Package filediff lists the files that a container has added, changed or deleted since its template or a snapshot. It
// compares copies of the private layer, so the container can neither move files during the comparison nor block it.
//
// The one rule for callers: a list is complete only if its field Incomplete is empty.
package filediff

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"path"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker/disks/origin"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// The bounds of one comparison.
const (
	maxListBytes = 16 << 20
	maxTime      = 10 * time.Minute
)

// Service serves the containers of one host.
type Service struct {
	Origin *origin.Service

	busy wait.Locks[turn] // the turns that have a comparison
}

// turn is the right to one comparison at a time. Its copies take disk space that no quota counts, and its list takes
// memory until the client has read it.
type turn struct {
	project  string
	confined bool // the users of a project must not be able to keep an operator from examining it
}

// Handlers returns the handlers of the routes that sv serves.
func (sv *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{api.RoutePeerChanges: sv.inTurn(sv.Origin.Store.Owned, rpc.JSON(sv.handleChanges))}
}

// inTurn refuses a request while another one has its turn, which lasts until the response has been sent.
func (sv *Service) inTurn(
	find func(context.Context, int) (*cluster.Container, error), next http.HandlerFunc,
) http.HandlerFunc {
	serve := func(w http.ResponseWriter, r *http.Request) error {
		id, err := rpc.CTID(r)
		if err != nil {
			return err
		}
		c, err := find(r.Context(), id)
		if err != nil {
			return err
		}
		own := turn{c.Project, rpc.CallerOf(r.Context()).Confined}
		unlock, free := sv.busy.TryLock(own)
		if !free {
			return api.Errorf(api.CodeConflict, "try again when that has finished",
				"the host of %s is already listing changes in its project", c.Ref())
		}
		defer unlock()
		next(w, r)
		return nil
	}
	return func(w http.ResponseWriter, r *http.Request) {
		if err := serve(w, r); err != nil {
			rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		}
	}
}

func (sv *Service) handleChanges(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	query := r.URL.Query()
	before, err := sv.Origin.Find(r.Context(), id, query.Get("since"), "list the changes of")
	if err != nil {
		return nil, err
	}
	after, err := sv.Origin.Find(r.Context(), id, query.Get("snapshot"), "list the changes of")
	if err != nil {
		return nil, err
	}
	list, err := sv.compare(r.Context(), request{
		before: before, after: after, since: query.Get("since"), snapshot: query.Get("snapshot"),
		top: cmp.Or(path.Clean("/" + query.Get("path"))[1:], "."),
	})
	if err != nil {
		return nil, rpc.Explain(sv.Origin.Host, err)
	}
	for _, m := range after.Mounts {
		list.Notes = append(list.Notes, "the files of the mount at "+m.Path+" are not compared")
	}
	return list, nil
}

// request names two states of a container.
type request struct {
	before, after   *cluster.Container // with the templates of those states
	since, snapshot string             // empty: the template of after, and the current files
	top             string             // a relative path
}

func (sv *Service) compare(ctx context.Context, r request) (_ api.Changes, err error) {
	after, err := sv.openRoot(ctx, r.after, r.snapshot)
	if err != nil {
		return api.Changes{}, err
	}
	defer func() { err = errors.Join(err, after.Close()) }()
	before := origin.Root{Close: func() error { return nil }}
	if r.since == "" {
		before.Path, err = sv.Origin.OpenTemplate(ctx, r.after)
	} else {
		before, err = sv.openRoot(ctx, r.before, r.since)
	}
	if err != nil {
		return api.Changes{}, err
	}
	defer func() { err = errors.Join(err, before.Close()) }()

	ctx, cancel := context.WithTimeout(ctx, maxTime)
	defer cancel()
	c := &comparison{capacity: maxListBytes, sameTemplate: r.since == "" || r.before.Digest == r.after.Digest}
	if after.Unflushed {
		c.result.Incomplete = "the container writes so fast that its latest changes may be missing; suspend it first"
	}
	return c.run(ctx, before.Path, after.Path, r.top)
}

// openRoot includes the data of nested containers, because it is a place to hide files like any other.
func (sv *Service) openRoot(ctx context.Context, c *cluster.Container, snapshot string) (origin.Root, error) {
	root, err := sv.Origin.OpenRoot(ctx, c, snapshot)
	if err != nil {
		return root, err
	}
	const inert = unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOSUID
	if err := nested.Attach(filepath.Join(root.Layer, nested.Top), root.Path, inert); err != nil {
		return root, errors.Join(err, root.Close())
	}
	return root, nil
}
