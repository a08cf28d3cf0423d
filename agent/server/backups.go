package server

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"path"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/backup"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// backupAPI serves the routes of backups and their targets.
type backupAPI struct{ *backup.Controller }

func (ba backupAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteBackupTargets: rpc.JSON(func(*http.Request) (any, error) {
			return api.ConvertAll(ba.Store.State().Backups().Targets(), api.NewBackupTarget), nil
		}),
		api.RouteBackupTargetAdd: rpc.WithBody(func(r *http.Request, req api.BackupTargetRequest) (any, error) {
			return ba.AddTarget(r.Context(), req)
		}),
		api.RouteBackupTargetDelete: rpc.JSON(func(r *http.Request) (any, error) {
			return ba.Store.Commit(r.Context(), state.DropBackupTarget{Name: r.PathValue("name")})
		}),
		api.RouteBackups:              rpc.JSON(ba.handleList),
		api.RouteBackup:               rpc.JSON(ba.handleGet),
		api.RouteBackupCreate:         starts(ba.Create),
		api.RouteBackupRemove:         starts(ba.Remove),
		api.RouteBackupVerify:         starts(ba.Verify),
		api.RouteBackupRestoreCluster: starts(ba.RestoreCluster),
		api.RouteBackupRestore: rpc.WithBody(func(r *http.Request, req api.BackupRestoreRequest) (any, error) {
			return toWire(api.NewOperation)(ba.Restore(r.Context(), r.PathValue("id"), req))
		}),
		api.RoutePeerRepository: stream(api.MediaBinary,
			func(r *http.Request, w io.Writer) error { return backup.Serve(ba.Repositories, r, w) }),
		api.RouteBackupImport: rpc.JSON(ba.handleImport),
		api.RouteBackupFiles:  stream(api.MediaTar, ba.writeFiles),
		api.RouteBackupExport: stream(api.MediaBinary,
			func(r *http.Request, w io.Writer) error { return ba.Export(r.Context(), r.PathValue("ct"), w) }),
	}
}

// starts returns the handler for a method that starts an operation.
func starts[R any](start func(context.Context, R) (*cluster.Operation, error)) http.HandlerFunc {
	return rpc.WithBody(func(r *http.Request, req R) (any, error) {
		return toWire(api.NewOperation)(start(r.Context(), req))
	})
}

func (ba backupAPI) handleList(r *http.Request) (any, error) {
	found, err := ba.List(r.Context(), r.URL.Query().Get("target"), r.URL.Query().Get("ct"))
	list := []api.Backup{}
	for _, e := range found {
		list = append(list, api.NewBackup(e.Target.Name, e.Backup))
	}
	return list, err
}

func (ba backupAPI) handleGet(r *http.Request) (any, error) {
	found, err := ba.Find(r.Context(), r.URL.Query().Get("target"), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	b := api.NewBackup(found[0].Target.Name, found[0].Backup)
	c := ba.Store.State().Backups().ContainerOf(found[0].Backup)
	if c != nil && rpc.CallerOf(r.Context()).Sees(c.Project) {
		b.Current = c.ID
	}
	return b, nil
}

func (ba backupAPI) handleImport(r *http.Request) (any, error) {
	var options cluster.RestoreOptions
	if err := api.Decode([]byte(cmp.Or(r.URL.Query().Get("options"), "{}")), &options); err != nil {
		return nil, err
	}
	return toWire(api.NewOperation)(ba.Import(r.Context(), r.Body, options))
}

func (ba backupAPI) writeFiles(r *http.Request, w io.Writer) error {
	name := r.URL.Query().Get("path")
	if !path.IsAbs(name) {
		return api.Errorf(api.CodeUsage, "use an absolute path inside the container, such as /etc/hosts",
			"invalid path %q", name)
	}
	found, err := ba.Find(r.Context(), r.URL.Query().Get("target"), r.PathValue("id"))
	if err != nil {
		return err
	}
	m, err := ba.Manifest(r.Context(), found[0].Target, found[0].ID, cluster.BackupOfContainer)
	if err != nil {
		return err
	}
	if err := rpc.PolicyOf(r.Context()).CheckRequest(m); err != nil {
		return err
	}
	return ba.Repositories.Files(r.Context(), found[0].Target, found[0].ID, name, w)
}

// stream returns a handler that sends what write writes. An error after the first byte is sent in a trailer.
func stream(media api.MediaType, write func(*http.Request, io.Writer) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		out := &lateHeader{w: w, media: media}
		switch err := write(r, out); {
		case err != nil && out.started:
			w.Header().Set(api.TrailerError, api.OneLine(rpc.FilterError(r.Context(), err).Error()))
		case err != nil:
			rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		}
	}
}

// lateHeader starts a successful response with its first byte.
type lateHeader struct {
	w       http.ResponseWriter
	media   api.MediaType
	started bool
}

func (l *lateHeader) Write(p []byte) (int, error) {
	if !l.started {
		l.started = true
		l.w.Header().Set("Content-Type", string(l.media))
		l.w.Header().Set("Trailer", api.TrailerError)
	}
	// A client that stops reading must not keep the temporary files. Without deadlines, only it can end a stall.
	control := http.NewResponseController(l.w)
	_ = control.SetWriteDeadline(time.Now().Add(2 * time.Minute))
	n, err := l.w.Write(p)
	if err == nil {
		_ = control.SetWriteDeadline(time.Time{})
	}
	return n, err
}
