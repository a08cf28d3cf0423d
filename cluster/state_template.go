package cluster

import (
	"slices"
)

func (c PutTemplate) apply(s *State) (any, error) {
	t := c.Template
	if err := CheckName("template", t.Name); err != nil {
		return nil, err
	}
	if err := checkDigest(t.Digest); err != nil {
		return nil, err
	}
	if t.Size < 0 {
		return nil, Refuse(ErrInvalid, "template %q cannot have a negative size", t.Name)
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
	t.Init, t.Prepared = slices.Clone(t.Init), slices.Clone(t.Prepared)

	old := s.templates[t.Name]
	put(s, &s.templates, t.Name, &t)
	if s.replaced[t.Digest] != nil {
		drop(s, &s.replaced, t.Digest)
	}
	if old != nil {
		s.keepReplaced(old)
	}
	s.setCopies(t.Digest, t.Hosts)
	return s.templates[t.Name], nil
}

// keepReplaced keeps a replaced template if containers use it and no other name has its digest.
func (s *State) keepReplaced(t *Template) {
	if s.TemplateByDigest(t.Digest) == nil && s.usersOf(t.Digest) > 0 {
		put(s, &s.replaced, t.Digest, t)
	}
}

// setCopies sets the hosts in every record with this digest.
func (s *State) setCopies(digest string, hosts []string) {
	for _, m := range []*map[string]*Template{&s.templates, &s.replaced} {
		for key, t := range *m {
			if t.Digest == digest && !slices.Equal(t.Hosts, hosts) {
				n := *t
				n.Hosts = hosts
				put(s, m, key, &n)
			}
		}
	}
}

func (c AddTemplateCopy) apply(s *State) (any, error) {
	t := s.TemplateByDigest(c.Digest)
	if t == nil {
		return nil, Refuse(ErrNotFound, "template with digest %q not found; 'vzcluster template ls' shows the templates", c.Digest)
	}
	if _, err := s.mustHost(c.Host); err != nil {
		return nil, err
	}
	if !slices.Contains(t.Hosts, c.Host) {
		s.setCopies(c.Digest, slices.Sorted(slices.Values(append(slices.Clone(t.Hosts), c.Host))))
	}
	return s.TemplateByDigest(c.Digest), nil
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
		if slices.Contains(ct.digests(), digest) {
			return Refuse(ErrConflict, "used by %s", ct.Ref())
		}
	}
	for _, ct := range s.StandbysOn(host) {
		if ct.Digest == digest {
			return Refuse(ErrConflict, "used by the standby of %s", ct.Ref())
		}
	}
	for _, op := range s.Operations() {
		if op.Final() {
			continue
		}
		ct := s.containers.get(op.Container)
		if op.Kind == OpMigrate && (op.To == host || op.From == host) && ct != nil && slices.Contains(ct.digests(), digest) {
			return Refuse(ErrConflict, "%s is migrating from %s to %s", ct.Ref(), op.From, op.To)
		}
		if op.Task != nil && op.Task.Digest == digest && op.From == host {
			return Refuse(ErrConflict, "needed by operation %s", op.ID)
		}
	}
	if t := s.TemplateByDigest(digest); t != nil && !slices.ContainsFunc(t.Hosts, func(h string) bool { return h != host }) {
		return Refuse(ErrConflict, "the last copy of %s", t.Name)
	}
	return nil
}

func (c DropTemplate) apply(s *State) (any, error) {
	t := s.templates[c.Name]
	if t == nil {
		return nil, Refuse(ErrNotFound, "template %q not found; 'vzcluster template ls' shows the templates", c.Name)
	}
	drop(s, &s.templates, c.Name)
	if n := s.usersOf(t.Digest); n > 0 && s.TemplateByDigest(t.Digest) == nil {
		return nil, Refuse(ErrConflict, "template %q is used by %d containers, including snapshots and the trash; destroy them first", c.Name, n)
	}
	return nil, nil
}

// usersOf counts the containers whose layer or snapshots use a template.
func (s *State) usersOf(digest string) (n int) {
	n, _ = s.containers.digests.get([]byte(digest))
	return n
}

// dropUnused removes a replaced template that is no longer used.
func (s *State) dropUnused(digest string) {
	if s.replaced[digest] != nil && s.usersOf(digest) == 0 {
		drop(s, &s.replaced, digest)
	}
}
