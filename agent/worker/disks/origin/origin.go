// Package origin makes the files of a container available for copies of it: as a template, and as the images of a
// snapshot, which clones on any host begin with.
//
// The one rule for callers: never mount the image of a snapshot that a clone may be reading. A mount replays the
// journal, so the clone would get parts of two states.
package origin

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/template"
)

// Service serves the containers of one host. All exported fields must be set.
type Service struct {
	Checkpointer worker.Checkpointer
	Disks        worker.Disks
	Images       runtime.Storage
	Layers       runtime.Layers
	Shared       runtime.SharedDisks // nil if the host cannot use shared storage pools
	Snapshots    worker.Snapshots
	TemplateRoot func(digest string) (string, error)

	Host      string
	Store     *store.Store
	Peers     *peer.Client
	Guard     *ownership.Guard
	Locks     *lock.Table
	Templates *templates.Cache
	Spec      worker.SpecFunc
	// WorkDir creates a temporary directory. The function that it returns unmounts and deletes everything in it.
	WorkDir func() (string, func() error, error)

	diskReaders wait.Locks[int] // by CTID; see awaitDisk
}

// Handlers returns the handlers of the routes that sv serves.
func (sv *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerTemplateCreate: rpc.WithBody(sv.handleTemplate),
		api.RoutePeerSnapshotImage:  sv.handleImage,
		api.RoutePeerSnapshotMemory: sv.handleMemory,
	}
}

// Find returns a container of this host that has files. With the name of a snapshot, it has the settings of that one.
// The action completes "cannot ..." in an error.
func (sv *Service) Find(ctx context.Context, id int, snapshot, action string) (*cluster.Container, error) {
	c, err := sv.Store.Owned(ctx, id)
	if err != nil {
		return nil, err
	}
	if snapshot != "" && c.Snapshot(snapshot) == nil { // the replica may be behind
		if c, err = sv.Store.Read(ctx, id); err != nil {
			return nil, err
		}
	}
	if snapshot != "" && c.Snapshot(snapshot) == nil {
		return nil, rpc.NotFound("snapshot", snapshot, "vzcluster snapshot ls "+c.Key())
	}
	if err := c.CheckImported(action); err != nil {
		return nil, err
	}
	if snap := c.Snapshot(snapshot); snap != nil {
		c = c.AtSnapshot(snap)
	}
	return c, nil
}

// handleTemplate imports the root of a container or of its snapshot like an uploaded archive. It fails
// if a nameless template would not have all files as they are, or if the layer has fewer bytes than the query
// parameter min-layer.
func (sv *Service) handleTemplate(r *http.Request, req api.TemplateCreateRequest) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	c, err := sv.Find(r.Context(), id, req.Snapshot, "make a template of")
	if err != nil {
		return nil, err
	}

	write := template.PackRoot
	if req.Nameless {
		minLayer, _ := strconv.ParseInt(r.URL.Query().Get("min-layer"), 10, 64) // otherwise none
		write = packForClones(minLayer)
	}

	// The files are copied only when the import has admitted the name and begins to read.
	archive, w := io.Pipe()
	packed := make(chan error, 1)
	body := &lazyReader{Reader: archive, start: func() {
		go func() {
			err := sv.withRoot(r.Context(), c, req.Snapshot, func(root string) error {
				return write(r.Context(), root, w)
			})
			w.CloseWithError(err)
			packed <- err
		}()
	}}
	upload := r.Clone(r.Context())
	upload.SetPathValue("name", req.Name)
	if !strings.Contains(req.Name, "/") { // every project could use it in the default one
		upload.SetPathValue("name", cluster.ProjectName(c.Project)+"/"+req.Name)
	}
	upload.URL.RawQuery = url.Values{"init": {chosenInit(sv.Store.State().TemplateOf(c, c.Digest))}}.Encode()
	upload.Body = io.NopCloser(body)
	t, err := sv.Templates.Import(upload, req.Nameless)
	archive.Close()
	if body.start == nil {
		if failed := <-packed; err != nil && failed != nil && !errors.Is(failed, io.ErrClosedPipe) {
			return nil, rpc.Explain(sv.Host, failed)
		}
	}
	if err != nil {
		return nil, err
	}
	if !req.Nameless {
		t.Notes = notes(c)
	}
	return *t, nil
}

// packForClones returns a replacement for template.PackRoot that refuses a layer of fewer than minLayer bytes.
func packForClones(minLayer int64) func(context.Context, string, io.Writer) error {
	return func(ctx context.Context, root string, w io.Writer) error {
		var layer unix.Statfs_t // an overlay reports its upper layer
		if err := unix.Statfs(root, &layer); err != nil {
			return os.NewSyscallError("statfs", err)
		}
		if used := int64(layer.Blocks-layer.Bfree) * layer.Bsize; used < minLayer {
			return errors.New("its layer is small")
		}
		return template.PackForClones(ctx, root, w, template.DefaultMaxBytes)
	}
}

// lazyReader calls start before its first read, and then sets it to nil.
type lazyReader struct {
	io.Reader
	start func()
}

func (l *lazyReader) Read(p []byte) (int, error) {
	if l.start != nil {
		l.start()
		l.start = nil
	}
	return l.Reader.Read(p)
}

// chosenInit returns the init command that a template got at its import, or "" if its files determine that.
func chosenInit(t *cluster.Template) string {
	if t == nil || len(t.Image.Args()) > 0 || slices.Contains([]string{"/sbin/init", "/bin/sh"}, t.Init[0]) {
		return ""
	}
	return strings.Join(t.Init, " ")
}

func notes(c *cluster.Container) []string {
	all := []string{"the template has no machine ID and no SSH host keys, but all other secrets of " + c.Name +
		", such as passwords, authorized keys and private keys"}
	for _, m := range c.Mounts {
		all = append(all, "the template lacks the files of the mount at "+m.Path)
	}
	if slices.Contains(c.Features, cluster.FeatureNesting) {
		all = append(all, "the template lacks the images and containers of Docker, containerd and podman")
	}
	return all
}

// withRoot calls use with the root of a container, or of its snapshot, as it is at one instant.
func (sv *Service) withRoot(
	ctx context.Context, c *cluster.Container, snapshot string, use func(root string) error,
) error {
	root, err := sv.OpenRoot(ctx, c, snapshot)
	if err != nil {
		return err
	}
	return errors.Join(use(root.Path), root.Close())
}
