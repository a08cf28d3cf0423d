package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

// Remote implements Repositories for a witness, which may lead but has neither restic nor access to the targets. It
// sends each call to a host that runs containers, and that host answers with Serve.
type Remote struct {
	Store *store.Store
	Peers *peer.Client
}

// call holds the method and the arguments of a call to Repositories.
type call struct {
	Method   string                `json:"method"`
	Target   *cluster.BackupTarget `json:"target"`
	ID       string                `json:"id,omitempty"`
	IDs      []string              `json:"ids,omitempty"`
	Path     string                `json:"path,omitempty"`
	Manifest *cluster.Manifest     `json:"manifest,omitempty"`
	ReadData bool                  `json:"read_data,omitempty"`
}

// answer holds the results of any method but Files.
type answer struct {
	ID       string            `json:"id,omitempty"`
	Created  bool              `json:"created,omitempty"`
	Backups  []cluster.Backup  `json:"backups,omitempty"`
	Manifest *cluster.Manifest `json:"manifest,omitempty"`
}

// Serve runs the call in a request of Remote, and writes its result to w.
func Serve(local Repositories, r *http.Request, w io.Writer) (err error) {
	var c call
	var a answer
	if err := json.NewDecoder(r.Body).Decode(&c); err != nil || c.Target == nil {
		return api.Errorf(api.CodeUsage, "", "failed to decode the call to a repository")
	}
	switch ctx := r.Context(); c.Method {
	case "open":
		a.ID, a.Created, err = local.Open(ctx, c.Target)
	case "list":
		a.Backups, err = local.List(ctx, c.Target)
	case "manifest":
		a.Manifest, err = local.Manifest(ctx, c.Target, c.ID)
	case "save":
		a.ID, err = local.SaveManifest(ctx, c.Target, c.Manifest)
	case "prune":
		err = local.Prune(ctx, c.Target, c.IDs)
	case "verify":
		err = local.Verify(ctx, c.Target, c.ReadData)
	case "files":
		return local.Files(ctx, c.Target, c.ID, c.Path, w)
	default:
		err = fmt.Errorf("this host does not support the call %q to a repository; upgrade its agent", c.Method)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(a)
}

// send copies the response of the first healthy host to w.
func (r Remote) send(ctx context.Context, c call, w io.Writer) error {
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	for _, h := range r.Store.State().Workers() {
		if !r.Peers.Healthy(h.Name) {
			continue
		}
		res, err := r.Peers.Do(ctx, h.Name, api.RoutePeerRepository, nil, bytes.NewReader(body))
		if errors.Is(err, peer.ErrDial) {
			continue
		} else if err != nil {
			return err
		}
		_, err = io.Copy(w, res.Body)
		if late := res.Trailer.Get(api.TrailerError); late != "" {
			err = errors.New(late)
		}
		return cmp.Or(err, res.Body.Close())
	}
	return api.Errorf(api.CodeFailed, "see 'vzcluster host ls'", "no host that could open backup target %s is up",
		c.Target.Name)
}

func (r Remote) ask(ctx context.Context, c call) (a answer, err error) {
	var raw bytes.Buffer
	if err = r.send(ctx, c, &raw); err == nil {
		err = json.Unmarshal(raw.Bytes(), &a)
	}
	return a, err
}

// Open implements Repositories.
func (r Remote) Open(ctx context.Context, t *cluster.BackupTarget) (string, bool, error) {
	a, err := r.ask(ctx, call{Method: "open", Target: t})
	return a.ID, a.Created, err
}

// List implements Repositories.
func (r Remote) List(ctx context.Context, t *cluster.BackupTarget) ([]cluster.Backup, error) {
	a, err := r.ask(ctx, call{Method: "list", Target: t})
	return a.Backups, err
}

// Manifest implements Repositories.
func (r Remote) Manifest(ctx context.Context, t *cluster.BackupTarget, id string) (*cluster.Manifest, error) {
	a, err := r.ask(ctx, call{Method: "manifest", Target: t, ID: id})
	return a.Manifest, err
}

// SaveManifest implements Repositories.
func (r Remote) SaveManifest(ctx context.Context, t *cluster.BackupTarget, m *cluster.Manifest) (string, error) {
	a, err := r.ask(ctx, call{Method: "save", Target: t, Manifest: m})
	return a.ID, err
}

// Files implements Repositories.
func (r Remote) Files(ctx context.Context, t *cluster.BackupTarget, id, path string, w io.Writer) error {
	return r.send(ctx, call{Method: "files", Target: t, ID: id, Path: path}, w)
}

// Prune implements Repositories.
func (r Remote) Prune(ctx context.Context, t *cluster.BackupTarget, ids []string) error {
	_, err := r.ask(ctx, call{Method: "prune", Target: t, IDs: ids})
	return err
}

// Verify implements Repositories.
func (r Remote) Verify(ctx context.Context, t *cluster.BackupTarget, readData bool) error {
	_, err := r.ask(ctx, call{Method: "verify", Target: t, ReadData: readData})
	return err
}
