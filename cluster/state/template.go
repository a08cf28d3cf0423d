package state

import (
	"cmp"
	"maps"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// TemplateFor returns the template that a name means in a project, or nil: the project's own, or else that of the
// default project.
func (s *State) TemplateFor(project, ref string) *cluster.Template {
	return usable(project, ref, s.Template)
}

// TemplateOf returns the template with a digest that a container uses, or nil. Several projects may have the same
// archive with different settings, so it considers only the container's project and the default project.
func (s *State) TemplateOf(c *cluster.Container, digest string) *cluster.Template {
	if t := s.TemplateFor(c.Project, c.Template); t != nil && t.Digest == digest {
		return t
	}
	for _, project := range []string{c.Project, ""} {
		var first *cluster.Template
		for _, t := range s.templates {
			if t.Project != project || t.Digest != digest {
				continue
			}
			if first == nil || t.Name < first.Name {
				first = t
			}
		}
		if t := cmp.Or(first, s.replaced[cluster.Qualify(project, digest)]); t != nil {
			return t
		}
	}
	return nil
}

// NewerTemplate returns the version that has replaced the template of a container under the same name, or nil. A
// template of another project is no newer version, even if the name now means that one.
func (s *State) NewerTemplate(c *cluster.Container) *cluster.Template {
	own := s.TemplateOf(c, c.Digest)
	if own == nil || own.Nameless {
		return nil
	}
	if t := s.templates[cluster.Qualify(own.Project, c.Template)]; t != nil && t.Digest != c.Digest {
		return t
	}
	return nil
}

func replacedKey(t *cluster.Template) string { return cluster.Qualify(t.Project, t.Digest) }

// PutTemplate registers a template and returns the *Template. A new digest replaces the old one of that name; the old
// record stays available by digest while a container uses it.
type PutTemplate struct {
	Template cluster.Template `json:"template"`
}

func (c PutTemplate) apply(s *State) (any, error) {
	t := c.Template
	if err := cluster.CheckName("template", t.Name); err != nil {
		return nil, err
	}
	if err := cluster.CheckDigest(t.Digest); err != nil {
		return nil, err
	}
	if t.Size < 0 {
		return nil, cluster.Refuse(cluster.ErrInvalid, "template %q cannot have a negative size", t.Name)
	}
	if err := t.Image.Check(); err != nil {
		return nil, err
	}
	for _, h := range t.Hosts {
		if _, err := s.mustHost(h); err != nil {
			return nil, err
		}
	}
	if len(t.Init) == 0 {
		t.Init = []string{"/sbin/init"}
	}
	if known := s.TemplateByDigest(t.Digest); known != nil {
		t.Hosts = append(slices.Clone(t.Hosts), known.Hosts...)
	}
	t.Hosts = slices.Compact(slices.Sorted(slices.Values(t.Hosts)))
	t.Init = slices.Clone(t.Init)
	t.Prepared = slices.Clone(t.Prepared)

	if t.Nameless {
		put(s, &s.replaced, replacedKey(&t), &t)
		s.written(t.Project)
		s.setCopies(t.Digest, t.Hosts)
		return &t, nil
	}
	old := s.templates[t.Key()]
	put(s, &s.templates, t.Key(), &t)
	s.written(t.Project)
	if s.replaced[replacedKey(&t)] != nil {
		drop(s, &s.replaced, replacedKey(&t))
	}
	if old != nil {
		s.keepReplaced(old)
	}
	s.setCopies(t.Digest, t.Hosts)
	return s.templates[t.Key()], nil
}

// keepReplaced keeps a replaced template if containers use it and no other name has its digest.
func (s *State) keepReplaced(t *cluster.Template) {
	if s.withoutTemplate(t.Digest) > 0 {
		put(s, &s.replaced, replacedKey(t), t)
	}
}

// setCopies sets the hosts in every record with this digest.
func (s *State) setCopies(digest string, hosts []string) {
	for _, m := range []*map[string]*cluster.Template{&s.templates, &s.replaced} {
		for key, t := range *m {
			if t.Digest == digest && !slices.Equal(t.Hosts, hosts) {
				n := *t
				n.Hosts = hosts
				put(s, m, key, &n)
			}
		}
	}
}

// AddTemplateCopy records that a host has a template, and returns the *Template. It is idempotent.
type AddTemplateCopy struct {
	Digest string `json:"digest"`
	Host   string `json:"host"`
}

func (c AddTemplateCopy) apply(s *State) (any, error) {
	t := s.TemplateByDigest(c.Digest)
	if t == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"template with digest %q not found; 'vzcluster template ls' shows the templates", c.Digest)
	}
	if _, err := s.mustHost(c.Host); err != nil {
		return nil, err
	}
	if !slices.Contains(t.Hosts, c.Host) {
		s.setCopies(c.Digest, slices.Sorted(slices.Values(append(slices.Clone(t.Hosts), c.Host))))
	}
	return s.TemplateByDigest(c.Digest), nil
}

// RemoveTemplateCopy records that a host is about to delete its copy of a template. It is idempotent, also for unknown
// templates. It fails with ErrConflict if the host needs the copy, or if it is the last copy of a registered template.
type RemoveTemplateCopy struct {
	Digest string `json:"digest"`
	Host   string `json:"host"`
}

func (c RemoveTemplateCopy) apply(s *State) (any, error) {
	if err := s.MayRemoveCopy(c.Digest, c.Host); err != nil {
		return nil, err
	}
	if t := s.TemplateByDigest(c.Digest); t != nil {
		s.setCopies(c.Digest, slices.DeleteFunc(slices.Clone(t.Hosts), func(h string) bool { return h == c.Host }))
	}
	return nil, nil
}

// MayRemoveCopy returns nil if a host may delete its copy of a template, or an error with the reason. No container,
// standby, snapshot or migration on the host may need it, and it must not be the last copy of a registered template.
func (s *State) MayRemoveCopy(digest, host string) error {
	for _, ct := range s.On(host) {
		if slices.Contains(ct.Digests(), digest) {
			return cluster.Refuse(cluster.ErrConflict, "used by %s", ct.Ref())
		}
	}
	for _, ct := range s.StandbysOn(host) {
		if ct.Digest == digest {
			return cluster.Refuse(cluster.ErrConflict, "used by the standby of %s", ct.Ref())
		}
	}
	for _, op := range s.Operations() {
		if op.Final() {
			continue
		}
		ct := s.containers.get(op.Container)
		migrating := op.Kind == cluster.OpMigrate && involves(op, host)
		if migrating && ct != nil && slices.Contains(ct.Digests(), digest) {
			return cluster.Refuse(cluster.ErrConflict, "%s is migrating from %s to %s", ct.Ref(), op.From, op.To)
		}
		if op.Task != nil && op.Task.Digest == digest && op.From == host {
			return cluster.Refuse(cluster.ErrConflict, "needed by operation %s", op.ID)
		}
	}
	if t := s.TemplateByDigest(digest); t != nil &&
		!slices.ContainsFunc(t.Hosts, func(h string) bool { return h != host }) {
		return cluster.Refuse(cluster.ErrConflict, "the last copy of %s", t.Name)
	}
	return nil
}

// DropTemplate removes a template by name. It fails with ErrConflict while containers use it.
type DropTemplate struct {
	Name string `json:"name"`
}

func (c DropTemplate) apply(s *State) (any, error) {
	t := s.templates[c.Name]
	if t == nil {
		return nil, cluster.Refuse(cluster.ErrNotFound,
			"template %q not found; 'vzcluster template ls' shows the templates", c.Name)
	}
	drop(s, &s.templates, c.Name)
	if n := s.withoutTemplate(t.Digest); n > 0 {
		return nil, cluster.Refuse(cluster.ErrConflict,
			"template %q is used by %d containers, including snapshots and the trash; destroy them first", c.Name, n)
	}
	return nil, nil
}

// withoutTemplate counts the containers whose layer, snapshots or running reinstall use a digest for which their
// project has no template.
func (s *State) withoutTemplate(digest string) (n int) {
	for _, op := range s.operations {
		if op.Kind != cluster.OpReinstall || op.Final() || op.Task.Digest != digest {
			continue
		}
		if c := s.containers.get(op.Container); c != nil && c.Digest != digest && s.TemplateOf(c, digest) == nil {
			n++
		}
	}
	prefix := []byte(digest + "/")
	s.containers.digests.walk(prefix, func(key []byte, users int) bool {
		if s.TemplateOf(&cluster.Container{Project: string(key[len(prefix):])}, digest) == nil {
			n += users
		}
		return false
	})
	return n
}

// dropUnused removes the replaced templates with a digest that are no longer used.
func (s *State) dropUnused(digest string) {
	for _, key := range slices.Sorted(maps.Keys(s.replaced)) {
		if with := s.replaced; with[key].Digest == digest {
			drop(s, &s.replaced, key)
			if s.withoutTemplate(digest) > 0 {
				s.replaced = with
			}
		}
	}
}

// UnusedNameless returns the nameless templates that no container uses.
func (s *State) UnusedNameless() (unused []*cluster.Template) {
	for key, t := range s.replaced {
		if !t.Nameless {
			continue
		}
		without := *s
		without.replaced = maps.Clone(s.replaced)
		delete(without.replaced, key)
		if without.withoutTemplate(t.Digest) == 0 {
			unused = append(unused, t)
		}
	}
	return unused
}

// DropNameless removes the nameless templates with a digest, unless containers use them. It is idempotent.
type DropNameless struct {
	Digest string `json:"digest" since:"3"`
}

// Since implements cluster.Leveled.
func (DropNameless) Since() cluster.Level { return 3 }

func (c DropNameless) apply(s *State) (any, error) {
	s.dropUnused(c.Digest)
	return nil, nil
}

// TemplatesOnlyOn returns the templates, also replaced ones, of which a host has a copy and no other that stays on.
func (s *State) TemplatesOnlyOn(host string) (only []*cluster.Template) {
	stays := func(name string) bool {
		h := s.Host(name)
		return name != host && h != nil && (h.State == cluster.HostActive || h.State == cluster.HostCordoned)
	}
	for _, t := range slices.AppendSeq(s.Templates(), maps.Values(s.replaced)) {
		if slices.Contains(t.Hosts, host) && !slices.ContainsFunc(t.Hosts, stays) {
			only = append(only, t)
		}
	}
	return only
}

// LastTemplatesOn returns the templates, also replaced ones, that the cluster would lose with a host.
func (s *State) LastTemplatesOn(host string) []*cluster.Template {
	remains := func(name string) bool {
		h := s.Host(name)
		return name != host && h != nil && h.State != cluster.HostLeaving
	}
	return slices.DeleteFunc(s.TemplatesOnlyOn(host), func(t *cluster.Template) bool {
		isBuiltIn := cluster.ImportedArchive(t.Digest) != nil
		return isBuiltIn || slices.ContainsFunc(t.Hosts, remains)
	})
}
