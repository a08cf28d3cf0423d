package crossing_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The work in this file has no record, because it ends with its request.

// createTemplate gets as far as the capture of the disks, after which it needs nothing of the container.
func createTemplate(ctx context.Context, s *subject) error {
	_, err := s.client().CreateTemplate(ctx, s.name, api.TemplateCreateRequest{Name: s.newName()})
	if err != nil && strings.Contains(err.Error(), agenttest.ErrNoCapture.Error()) {
		return nil
	}
	return err
}

// overlap starts second while first is at a step, and returns the results of both.
func (s *subject) overlap(first activity, step string, second activity) (firstErr, secondErr error) {
	release, firstResult := s.hold(first, step)
	if release == nil {
		s.t.Fatalf("the step %s was not reached", step)
	}
	defer time.AfterFunc(patience, release).Stop()
	secondErr = <-s.start(second)
	release()
	return <-firstResult, secondErr
}

func (s *subject) wantSuccessOrRefusal(results ...error) {
	s.t.Helper()
	for _, err := range results {
		if err == nil {
			continue
		}
		switch api.CodeOf(err) {
		case api.CodeLocked, api.CodeConflict, api.CodeRefused, api.CodeNotFound:
		default:
			s.t.Errorf("want a refusal or success, got %s: %v", api.CodeOf(err), err)
		}
	}
}

func TestEveryActivityDuringATemplateCreation(t *testing.T) {
	t.Parallel()
	st := newStage(t, 2)
	for _, second := range activities {
		if second.run == nil {
			continue
		}
		t.Run(strings.ReplaceAll(second.title, "`", ""), func(t *testing.T) {
			s := st.newSubject(t)
			if second.prepare != nil {
				second.prepare(s)
			}
			created, err := s.overlap(activity{run: createTemplate}, "capture", second)
			agenttest.Must(t, err)
			s.wantSuccessOrRefusal(created)
			s.settle()
		})
	}
}

func TestTemplateCreationDuringEveryOperation(t *testing.T) {
	t.Parallel()
	forEachStep(t, 2, func(t *testing.T, st *stage, first activity, step string) {
		s := st.newSubject(t)
		err, created := s.overlap(first, step, activity{run: createTemplate})
		agenttest.Must(t, err)
		s.wantSuccessOrRefusal(created)
		s.settle()
	})
}

const importedFile = "sbin/init"

// newImport returns a container on the owner that waits for its files.
func (st *stage) newImport(t *testing.T) *subject {
	s := &subject{stage: st, t: t, name: st.newName()}
	spec := cluster.Spec{
		Name: s.name, Template: cluster.ImportedOther, Limits: cluster.Limits{RAM: memory},
		Mounts: []cluster.Mount{{Source: "/mnt", Path: "/old", ReadOnly: true, Shared: true}},
	}
	spec.Expires = cluster.MomentOf(time.Now().Add(lifetime))
	c, err := st.client().BeginImport(t.Context(), api.CreateRequest{Spec: spec, Host: st.owner.Config.Name})
	agenttest.Must(t, err)
	s.id = c.ID
	return s
}

func sendRoot(ctx context.Context, s *subject) error {
	root := templatetest.Tar(templatetest.Dir("etc"), templatetest.File(importedFile, "init"))
	_, err := s.client().PutRoot(ctx, s.name, bytes.NewReader(root))
	return err
}

// An import may be interrupted, but a container must never count as imported without its files.
func TestEveryActivityDuringAnImport(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	st := newStage(t, 2)
	st.owner.Engine.With(func(e *agenttest.Engine) { e.UsageErr = os.ErrNotExist })
	for _, second := range activities {
		if second.run == nil || second.prepare != nil { // it can neither sleep nor have a standby yet
			continue
		}
		t.Run(strings.ReplaceAll(second.title, "`", ""), func(t *testing.T) {
			s := st.newImport(t)
			imported, err := s.overlap(activity{run: sendRoot}, "exchange", second)
			s.wantSuccessOrRefusal(imported, err)
			c := s.record()
			hasOtherFiles := err == nil && second.title == "`reinstall`"
			switch {
			case c == nil || hasOtherFiles:
			case !c.AwaitsImport():
				layer, _ := s.cluster.Host(c.Host).Engine.Layer(c.ID)
				_, err := os.Stat(filepath.Join(layer, importedFile))
				agenttest.Must(t, err)
			case imported == nil:
				t.Error("the import has succeeded, but the container still waits for it")
			}
			s.settle()
		})
	}
}
