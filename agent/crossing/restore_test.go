package crossing_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/template/templatetest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

func TestMain(m *testing.M) { os.Exit(mounttest.Run(m.Run)) }

const (
	restoredFile = "upper/restored" // in the layer
	restoreStep  = "exchange"
)

// backupFile returns a backup of the container as it is now, because the fake kernel cannot capture one.
func (s *subject) backupFile() []byte {
	op := &cluster.Operation{Container: s.id, Backup: &cluster.BackupJob{}}
	manifest, err := json.Marshal(struct {
		*cluster.Manifest
		Disks []map[string]string `json:"disks"`
	}{s.state().Backups().Manifest(op, time.Now()), []map[string]string{{"dir": tree.Layer}}})
	agenttest.Must(s.t, err)
	archive, _, err := s.owner.TemplateStore.Archive(s.record().Digest)
	agenttest.Must(s.t, err)
	template, err := io.ReadAll(archive)
	agenttest.Must(s.t, err)

	file := templatetest.File
	packer, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	agenttest.Must(s.t, err)
	return packer.EncodeAll(templatetest.Tar(
		file("manifest.json", string(manifest)), file("template.tar.zst", string(template)), file(tree.Details, ""),
		templatetest.Dir(tree.Layer+"/upper"), file(tree.Layer+"/"+restoredFile, "data"),
	), nil)
}

func (s *subject) restoreInPlace() activity {
	file := s.backupFile()
	return activity{run: func(ctx context.Context, s *subject) error {
		options := cluster.RestoreOptions{Replace: true, Trust: true}
		op, err := s.client().Backups().Import(ctx, bytes.NewReader(file), options)
		return finish(ctx, s, op, err)
	}}
}

// repeatIfAdvised follows the advice of a restore that has refused to undo a new setting.
func (s *subject) repeatIfAdvised(restore activity, err error) error {
	if err == nil || !strings.Contains(err.Error(), "were changed during the restore") {
		return err
	}
	if s.record().InTrash() {
		s.t.Errorf("the original is in the trash after: %v", err)
	}
	return <-s.start(restore)
}

// wantRestored checks that the container's name now belongs to one with the files of the backup.
func (s *subject) wantRestored() {
	s.t.Helper()
	c, err := s.client().Container(s.t.Context(), s.name)
	agenttest.Must(s.t, err)
	layer, err := s.cluster.Host(c.Host).Engine.Layer(c.ID)
	agenttest.Must(s.t, err)
	_, err = os.Stat(filepath.Join(layer, restoredFile))
	agenttest.Must(s.t, err)
	if old := s.record(); old != nil && !old.InTrash() {
		s.t.Errorf("%s was not replaced", old.Ref())
	}
}

// The original stays in use until its replacement is complete, so everything runs, except that a drain waits.
func TestEveryActivityDuringARestoreInPlace(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	st := newStage(t, 2)
	for _, second := range activities {
		if second.run == nil {
			continue
		}
		t.Run(strings.ReplaceAll(second.title, "`", ""), func(t *testing.T) {
			s := st.newSubject(t)
			restore := s.restoreInPlace()
			if second.prepare != nil {
				second.prepare(s)
			}
			release, restored := s.hold(restore, restoreStep)
			if operation.KindOf(second.sample).Evacuates {
				defer time.AfterFunc(patience, release).Stop()
			}
			agenttest.Must(t, <-s.start(second))
			release()
			agenttest.Must(t, s.repeatIfAdvised(restore, <-restored))
			s.wantRestored()
			s.settle()
		})
	}
}

func TestRestoreInPlaceDuringEveryOperation(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	forEachStep(t, 2, func(t *testing.T, st *stage, first activity, step string) {
		s := st.newSubject(t)
		restore := s.restoreInPlace()
		release, firstResult := s.hold(first, step)
		defer time.AfterFunc(3*patience, release).Stop()
		err := <-s.start(restore)
		release()
		agenttest.Must(t, <-firstResult)
		agenttest.Must(t, s.repeatIfAdvised(restore, err))
		s.wantRestored()
		s.settle()
	})
}

// A restore from a file may end with the connection that carries it. The original must then be untouched.
func TestRestoreInPlaceMeetsEveryDisturbance(t *testing.T) {
	testenv.NeedRoot(t)
	t.Parallel()
	st := newStage(t, 3)
	for name, disturb := range disturbances {
		t.Run(name, func(t *testing.T) {
			s := st.newSubject(t)
			release, answer := s.hold(s.restoreInPlace(), restoreStep)
			id := s.state().Backups().Active()[0].ID
			disturb(s, release)
			release()
			<-answer
			if op := s.target.Finished(id); op.Status == cluster.OpDone {
				s.wantRestored()
			} else if s.record().InTrash() || !s.owner.Engine.Runs(s.id) {
				t.Errorf("the original has stopped, although the restore is %s: %s", op.Status, op.Error)
			}
			s.settle()
		})
		st.castHosts()
	}
}
