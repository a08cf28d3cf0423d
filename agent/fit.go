package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime"
)

// Offer implements Migrator.
func (mv *mover) Offer(id int, live bool) (migrate.Offer, error) {
	facts, err := mv.engine.Facts()
	if err != nil {
		return migrate.Offer{}, err
	}
	s := mv.a.State()
	if s == nil || s.Container(id) == nil {
		return migrate.Offer{}, fmt.Errorf("container %d: %w", id, cluster.ErrNotFound)
	}
	if err := mv.a.member.Load().data.Check(s.Container(id), ownership.Travelling); err != nil {
		return migrate.Offer{}, err
	}
	spec, err := mv.a.Spec(s.Container(id))
	if err != nil {
		return migrate.Offer{}, err
	}
	need, err := mv.engine.Need(spec, s.Travelling(s.Container(id))...)
	return migrate.Offer{Version: migrate.Version, Host: mv.a.Name(), Live: live, Facts: facts, Need: need}, err
}

// Unfit implements Migrator.
func (mv *mover) Unfit(ctx context.Context, c *cluster.Container, o migrate.Offer) []migrate.Blocker {
	return mv.unfit(ctx, c, o, mv.shelf.Kept())
}

// admit is Unfit for a container that does come: room is made for it.
func (mv *mover) admit(ctx context.Context, c *cluster.Container, o migrate.Offer) []migrate.Blocker {
	return mv.shelf.GiveWay(c.ID, func(free []migrate.Kept) []migrate.Blocker { return mv.unfit(ctx, c, o, free) })
}

func (mv *mover) unfit(ctx context.Context, c *cluster.Container, o migrate.Offer, free []migrate.Kept) []migrate.Blocker {
	p, err := mv.place(ctx, c, o)
	if err != nil {
		return []migrate.Blocker{{What: fmt.Sprintf("%s cannot say whether it has what the container needs: %v", p.Host, err), Remedy: "see 'vzcluster doctor' there"}}
	}
	return migrate.Unfit(o, p.Without(free...))
}

// place finds out what this host has for a container that comes.
func (mv *mover) place(ctx context.Context, c *cluster.Container, o migrate.Offer) (p migrate.Place, err error) {
	p.Host = mv.a.Name()
	spec, err := mv.a.Spec(c)
	if err != nil {
		return p, err
	}
	if p.Facts, err = mv.engine.Facts(); err != nil {
		return p, err
	}
	if p.Room, err = mv.engine.Room(); err != nil {
		return p, err
	}
	data := mv.a.Config().DataDir
	if p.Apart, p.Memory, err = apart(data); err != nil {
		return p, err
	}
	if !mv.a.Config().Storage.Thin {
		p.Claims = spec.Limits.Disk.Bytes
		for _, f := range spec.Folders {
			p.Claims += f.Size
		}
	}
	if want := o.Need.Identity.ForMigration(p.Facts.Kernel); want != nil && o.Live {
		if err := mv.engine.CheckIdentity(*want, c.Digest); err != nil {
			p.Identity = runtime.Explain(err, p.Host)
		}
	}
	p.Template = mv.a.member.Load().noTemplate(c.Digest)
	p.Network, err = mv.engine.Ready(ctx, spec.NICs)
	return p, err
}

// apart says whether containers have a disk of their own, and how much is left on the other one, in bytes.
func apart(data string) (bool, int64, error) {
	var here, containers unix.Statfs_t
	err := errors.Join(unix.Statfs(data, &here), unix.Statfs(filepath.Join(data, "containers"), &containers))
	if err != nil {
		return false, 0, fmt.Errorf("read the room on the disk: %w", err)
	}
	return here.Fsid != containers.Fsid, int64(here.Bavail) * here.Bsize, nil
}

// noTemplate says why a template can be had neither here nor from another host; "" when it can.
func (m *member) noTemplate(digest string) string {
	if m.deps.Templates.Has(digest) {
		return ""
	}
	t := m.store.State().TemplateByDigest(digest)
	if t == nil {
		return "the cluster does not know it any more"
	}
	for _, h := range t.Hosts {
		if h != m.name && m.alive(h) {
			return ""
		}
	}
	return "no host that is up has a copy"
}

func (m *member) handleOffer(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := m.migratable(r)
	if err != nil {
		return nil, err
	}
	return m.migrator.Offer(id, r.URL.Query().Get("live") != "")
}

func (m *member) handleFit(_ http.ResponseWriter, r *http.Request) (any, error) {
	id, err := m.migratable(r)
	if err != nil {
		return nil, err
	}
	var o migrate.Offer
	if err := readJSON(r, &o); err != nil {
		return nil, err
	}
	c, err := m.read(r.Context(), id)
	if err != nil {
		return nil, err
	}
	return append([]migrate.Blocker{}, m.migrator.Unfit(r.Context(), c, o)...), nil
}

// migratable returns the CTID of a request on a host that can migrate.
func (m *member) migratable(r *http.Request) (int, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	if err != nil {
		return 0, api.Errorf(api.CodeUsage, "", "%q is not a CTID", r.PathValue("id"))
	}
	if m.migrator == nil {
		return 0, api.Errorf(api.CodeRefused, "see 'vzcluster doctor' there", "host %s cannot migrate", m.name)
	}
	return id, nil
}

// unfit asks both hosts what is in the way of a container's move to a target. Hosts of a version that does not know the
// question find out during the move.
func (m *member) unfit(ctx context.Context, c *cluster.Container, to, mode string) ([]migrate.Blocker, error) {
	var o migrate.Offer
	var found []migrate.Blocker
	query := url.Values{}
	if cluster.Alive(mode) {
		query.Set("live", "1")
	}
	err := m.peers.call(ctx, c.Host, api.RoutePeerSourceInfo.With(c.ID).Query(query), nil, &o)
	if o.PostCopy = mode == cluster.ModePostCopy; err == nil {
		err = m.peers.call(ctx, to, api.RoutePeerCheckTarget.With(c.ID), o, &found)
	}
	if errors.Is(err, cluster.ErrNotFound) || errors.Is(err, runtime.ErrNotFound) || api.CodeOf(err) == api.CodeNotFound {
		return nil, nil
	}
	return found, err
}
