package state

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestPutTemplate(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	in := cluster.Template{Name: "busybox", Digest: digest("b"), Hosts: []string{"h3", "h1", "h3"}}
	s, tm := apply[*cluster.Template](t, s, PutTemplate{in})
	if !slices.Equal(tm.Hosts, []string{"h1", "h3"}) || !slices.Equal(tm.Init, []string{"/sbin/init"}) {
		t.Errorf("stored %+v", tm)
	}
	if s.Template("busybox") != tm || s.TemplateByDigest(digest("b")) != tm || len(s.Templates()) != 2 {
		t.Error("the template is not found by name, digest and list")
	}
	s, tm = apply[*cluster.Template](t, s,
		PutTemplate{cluster.Template{Name: "busybox", Digest: digest("b"), Hosts: []string{"h2"}}})
	if !slices.Equal(tm.Hosts, []string{"h1", "h2", "h3"}) {
		t.Errorf("the same digest again lost who has it: %v", tm.Hosts)
	}
	s, tm = apply[*cluster.Template](t, s, PutTemplate{cluster.Template{Name: "bb", Digest: digest("b")}})
	if len(tm.Hosts) != 3 {
		t.Errorf("a second name does not know who has the digest: %v", tm.Hosts)
	}
	must(t, s, DropTemplate{Name: "bb"}, DropTemplate{Name: "busybox"})
}

func TestTemplateOn(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, PutTemplate{cluster.Template{Name: "deb-too", Digest: digest("a")}})
	s, tm := apply[*cluster.Template](t, s, AddTemplateCopy{digest("a"), "h2"})
	if !slices.Equal(tm.Hosts, []string{"h1", "h2"}) || !slices.Equal(s.Template("deb-too").Hosts, tm.Hosts) {
		t.Errorf("copies are on %v and %v", tm.Hosts, s.Template("deb-too").Hosts)
	}
	unchanged(t, s, AddTemplateCopy{digest("a"), "h2"})
}

func TestReplacedTemplateIsKeptWhileUsed(t *testing.T) {
	s := must(t, NewState(), threeHosts()...)
	s = must(t, s, create(101, "h1"),
		PutTemplate{cluster.Template{Name: "deb", Digest: digest("b"), Hosts: []string{"h2"}}})
	if s.Template("deb").Digest != digest("b") || len(s.Templates()) != 1 {
		t.Error("the name does not mean the new digest")
	}
	if old := s.TemplateByDigest(digest("a")); old == nil || !slices.Equal(old.Hosts, []string{"h1"}) {
		t.Errorf("the old template is %+v", old)
	}
	s = must(t, s, AddTemplateCopy{digest("a"), "h3"})
	if old := s.TemplateByDigest(digest("a")); !slices.Equal(old.Hosts, []string{"h1", "h3"}) {
		t.Errorf("a copy of the old template was not noted: %v", old.Hosts)
	}

	back := must(t, s, PutTemplate{cluster.Template{Name: "deb", Digest: digest("a")}})
	if got := back.Template("deb"); got.Digest != digest("a") || !slices.Equal(got.Hosts, []string{"h1", "h3"}) {
		t.Errorf("putting the old one back gave %+v", got)
	}
	if back.TemplateByDigest(digest("b")) != nil {
		t.Error("an unused digest without a name is still known")
	}

	s = must(t, s, SetDesired{ID: 101, Desired: cluster.WantDestroyed}, RemoveContainer{101, "h1", 1})
	if s.TemplateByDigest(digest("a")) != nil {
		t.Error("the old template outlived its last container")
	}
}

// A copy can be removed if nothing on its host uses it and another host has it.
func TestTemplateOff(t *testing.T) {
	base := must(t, NewState(), threeHosts()...)
	base = must(t, base, AddTemplateCopy{digest("a"), "h2"}, create(101, "h1"))
	s := must(t, base, RemoveTemplateCopy{digest("a"), "h2"})
	if tm := s.TemplateByDigest(digest("a")); !slices.Equal(tm.Hosts, []string{"h1"}) ||
		len(base.TemplateByDigest(digest("a")).Hosts) != 2 {
		t.Errorf("copies are on %v", tm.Hosts)
	}
	unchanged(t, s, RemoveTemplateCopy{digest("a"), "h2"})
	unchanged(t, s, RemoveTemplateCopy{digest("e"), "h2"}) // not known
	migration := BeginMigration{cluster.Operation{
		ID: "m", Kind: cluster.OpMigrate, Container: 101, Generation: 1, From: "h1",
		Migration: cluster.Migration{To: "h2", Mode: cluster.ModeOffline}, Started: at(1),
	}}
	deb2 := PutTemplate{cluster.Template{Name: "deb2", Digest: digest("b"), Hosts: []string{"h1", "h2"}}}
	reinstall := BeginTask{Operation: cluster.Operation{
		ID: "r", Kind: cluster.OpReinstall, Container: 101, Generation: 1, From: "h1",
		Task: &cluster.Task{Template: "deb2"}, Started: at(1),
	}}
	snapshot := BeginTask{Operation: cluster.Operation{
		ID: "s", Kind: cluster.OpSnapshot, Container: 101, Generation: 1, From: "h1",
		Task: &cluster.Task{Snapshot: "one"}, Started: at(1),
	}}
	afterwards := reinstall
	afterwards.Operation.ID, afterwards.Operation.Started = "r2", at(3)
	for name, c := range map[string]struct {
		before []Command
		off    RemoveTemplateCopy
		why    string
	}{
		"used":       {nil, RemoveTemplateCopy{digest("a"), "h1"}, "used by"},
		"in trash":   {[]Command{TrashContainer{ID: 101, At: at(1)}}, RemoveTemplateCopy{digest("a"), "h1"}, "used by"},
		"on the way": {[]Command{migration}, RemoveTemplateCopy{digest("a"), "h2"}, "is migrating from h1 to h2"},
		"reinstall":  {[]Command{deb2, reinstall}, RemoveTemplateCopy{digest("b"), "h1"}, "needed by operation r"},
		"snapshot": {
			[]Command{
				deb2, snapshot, EndTask{Operation: "s", At: at(2)}, afterwards, EndTask{Operation: "r2", At: at(4)},
			},
			RemoveTemplateCopy{digest("a"), "h1"},
			"used by",
		},
		"last": {
			[]Command{
				SetDesired{ID: 101, Desired: cluster.WantDestroyed},
				RemoveContainer{101, "h1", 1},
				RemoveTemplateCopy{digest("a"), "h1"},
			},
			RemoveTemplateCopy{digest("a"), "h2"},
			"the last copy of deb",
		},
	} {
		s := must(t, base, c.before...)
		if now, _, err := s.Apply(c.off); !errors.Is(err, cluster.ErrConflict) ||
			!strings.Contains(err.Error(), c.why) || now != s {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestTemplateRefusals(t *testing.T) {
	put := func(change func(*cluster.Template)) PutTemplate {
		tm := cluster.Template{Name: "x", Digest: digest("c")}
		change(&tm)
		return PutTemplate{tm}
	}
	testRefusals(t, []refused{
		{"name", nil, put(func(t *cluster.Template) { t.Name = "a/b" }), cluster.ErrInvalid, "not a valid"},
		{"no digest", nil, put(func(t *cluster.Template) { t.Digest = "" }), cluster.ErrInvalid, "digest"},
		{
			"short digest", nil, put(func(t *cluster.Template) { t.Digest = "sha256:abcd" }), cluster.ErrInvalid,
			"digest",
		},
		{
			"upper-case digest", nil, put(func(t *cluster.Template) { t.Digest = digest("A") }), cluster.ErrInvalid,
			"digest",
		},
		{
			"hostile digest", nil, put(func(t *cluster.Template) { t.Digest = "sha256:../../etc" }), cluster.ErrInvalid,
			"digest",
		},
		{"size", nil, put(func(t *cluster.Template) { t.Size = -1 }), cluster.ErrInvalid, "size"},
		{"unknown host", nil, put(func(t *cluster.Template) { t.Hosts = []string{"h9"} }), cluster.ErrNotFound, `"h9"`},
		{"on: unknown digest", nil, AddTemplateCopy{digest("c"), "h1"}, cluster.ErrNotFound, "template"},
		{"on: unknown host", nil, AddTemplateCopy{digest("a"), "h9"}, cluster.ErrNotFound, `"h9"`},
		{"drop unknown", nil, DropTemplate{Name: "nope"}, cluster.ErrNotFound, `"nope"`},
		{"drop used", []Command{create(0, "h1")}, DropTemplate{Name: "deb"}, cluster.ErrConflict, "1 containers"},
	})
}

func TestReinstallGetsNewestVersion(t *testing.T) {
	publish := func(version string) Command {
		return PutTemplate{cluster.Template{Name: "deb", Digest: digest(version), Hosts: []string{"h1"}}}
	}
	s := must(t, must(t, NewState(), threeHosts()...), lifeCommands()...)
	if newer := s.NewerTemplate(s.Container(101)); newer != nil {
		t.Errorf("a new container has the newer template %+v", newer)
	}
	s = must(t, s, publish("b"), task("r", cluster.OpReinstall, cluster.Task{}))
	if _, _, err := s.Apply(DropTemplate{Name: "deb"}); err == nil {
		t.Error("the template of a running reinstall was removed")
	}
	s = must(t, s, publish("c")) // while the reinstall runs

	done := must(t, s, EndTask{Operation: "r", At: at(5)})
	c := done.Container(101)
	if c.Digest != digest("b") || done.TemplateOf(c, c.Digest) == nil || done.TemplateByDigest(digest("a")) != nil {
		t.Errorf("after the reinstall it has %s, with the record %+v", c.Digest, done.TemplateOf(c, c.Digest))
	}
	if newer := done.NewerTemplate(c); newer == nil || newer.Digest != digest("c") {
		t.Errorf("the newer template is %+v", newer)
	}
	failed := must(t, s, EndTask{Operation: "r", Error: "the disk is full", At: at(5)})
	if failed.Container(101).Digest != digest("a") || failed.TemplateByDigest(digest("b")) != nil {
		t.Error("a failed reinstall has changed the template, or keeps an unused one")
	}
}
