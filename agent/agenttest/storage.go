package agenttest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// A fake host stores container data in real directories. Saved memory is a file that describes the running container.

func (e *Engine) Unmount(int) error { return nil }

func (e *Engine) Freeze(context.Context, int) error {
	e.With(func(e *Engine) { e.Frozen = true })
	return nil
}

func (e *Engine) FreezeForFiles(ctx context.Context, id int) error {
	return errors.Join(e.Freeze(ctx, id), e.at(ctx, "freeze"))
}

func (e *Engine) Thaw(context.Context, runtime.Spec) error {
	e.With(func(e *Engine) { e.Frozen = false })
	return nil
}

// FreezeForecast is the freeze that a fake host predicts for saving memory.
const FreezeForecast = 100 * time.Millisecond

// saving implements runtime.Saving.
type saving struct {
	engine *Engine
	spec   runtime.Spec
	images string
}

func (e *Engine) BeginSaving(_ context.Context, spec runtime.Spec, images string) (runtime.Saving, error) {
	return saving{e, spec, images}, nil
}

func (s saving) Copy(ctx context.Context) (runtime.Forecast, error) {
	return runtime.Forecast{Dump: FreezeForecast, Suspend: FreezeForecast}, s.engine.at(ctx, "rounds")
}

func (s saving) Dump(ctx context.Context) (err error) {
	s.engine.With(func(e *Engine) { err = e.UpdateErr })
	if err := errors.Join(err, s.engine.at(ctx, "dump")); err != nil {
		return err
	}
	if err := os.Mkdir(s.images, 0o755); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(s.images, "pages.img"), []byte(s.spec.Name), 0o600)
}

func (s saving) Complete(ctx context.Context, _ runtime.DiskCopies, _ bool) error {
	return s.engine.at(ctx, "trial")
}

func (s saving) Suspend(ctx context.Context) error { return s.engine.Suspend(ctx, s.spec) }

func (saving) Close() {}

// at passes a step at which a test may inject a fault.
func (e *Engine) at(ctx context.Context, step string) error {
	var fault func(context.Context, string) error
	e.With(func(e *Engine) { fault = e.Fault })
	if fault == nil {
		return nil
	}
	return fault(ctx, step)
}

func (e *Engine) CheckOpenFiles(ctx context.Context, _ runtime.Spec, _ string) error {
	return e.at(ctx, "check")
}

func (e *Engine) CheckRestore(string) error { return nil }

func (e *Engine) RestoreHeld(ctx context.Context, _ runtime.Spec, _ string) error {
	return e.at(ctx, "restore")
}

func (e *Engine) ReplaceMemory(ctx context.Context, id int, images string) error {
	if _, err := os.Stat(images); err != nil {
		return nil
	}
	if err := replaceDir(images, e.MemoryDir(id)); err != nil {
		return err
	}
	return e.at(ctx, "replaced")
}

// replaceDir renames a directory, and deletes the one that is in its way.
func replaceDir(from, to string) error {
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return os.Rename(from, to)
}

func (e *Engine) HasNextLayer(id int) (bool, error) {
	missing, err := absent(e.next(id))
	return missing == "", err
}

func (e *Engine) ReserveLayer(runtime.Spec, ...string) error {
	return e.at(context.Background(), "reserve")
}

func (e *Engine) ClearImages(ctx context.Context, images string) error {
	if err := e.at(ctx, "clear"); err != nil {
		return err
	}
	return os.RemoveAll(images)
}

func (e *Engine) Layer(id int) (string, error) {
	dir := filepath.Join(e.Dir, fmt.Sprint(id), "layer")
	return dir, os.MkdirAll(dir, 0o755)
}

func (e *Engine) WhileFrozen(_ context.Context, _ int, do func() error) error { return do() }

// fakeCopy copies directories that stand for images. It maps each destination to its source.
type fakeCopy map[string]string

func (c fakeCopy) Pass(context.Context, bool) (err error) {
	for to, from := range c {
		err = errors.Join(err, os.RemoveAll(to), os.CopyFS(to, os.DirFS(from)))
	}
	return err
}

func (fakeCopy) Finish() error { return nil }
func (fakeCopy) Close() error  { return nil }

// fakeImages is the part of a runtime.Storage that a move between storage pools, a backup and a restore use.
type fakeImages struct {
	runtime.Storage
	engine *Engine
}

func (fakeImages) Rename(from, to string) error { return replaceDir(from, to) }
func (fakeImages) Remove(image string) error    { return os.RemoveAll(image) }

func (f fakeImages) In(string) runtime.Storage                { return f }
func (fakeImages) Available(string) (int64, error)            { return 1 << 40, nil }
func (fakeImages) Create(image string, _ runtime.Space) error { return os.Mkdir(image, 0o755) }

// Mount needs root, as the rest of a restore does.
func (fakeImages) Mount(image, at string, _ uint32, _ runtime.Space) error {
	return syscall.Mount(image, at, "", syscall.MS_BIND, "")
}

// VolumeFiles returns the directory that stands for the image of a volume.
func (e *Engine) VolumeFiles(source string) string {
	return filepath.Join(e.Dir, "volumes", source, "files")
}

func (e *Engine) CopyLayer(
	spec runtime.Spec, to runtime.VolumeCopy, _ bool, volumes ...runtime.VolumeCopy,
) (runtime.LayerCopy, error) {
	from, err := e.Layer(spec.ID)
	c := fakeCopy{to.Image: from}
	for _, v := range volumes {
		c[v.Image] = e.VolumeFiles(v.Source)
		err = errors.Join(err, os.MkdirAll(e.VolumeFiles(v.Source), 0o755))
	}
	return layerCopy{c, e}, err
}

// layerCopy is a fakeCopy whose passes are steps of an engine.
type layerCopy struct {
	fakeCopy
	engine *Engine
}

func (c layerCopy) Pass(ctx context.Context, last bool) error {
	if err := c.engine.at(ctx, "pass"); err != nil {
		return err
	}
	return c.fakeCopy.Pass(ctx, last)
}

func (e *Engine) CopyVolume(ctx context.Context, _ runtime.Spec, to runtime.VolumeCopy) error {
	return fakeCopy{to.Image: e.VolumeFiles(to.Source)}.Pass(ctx, true)
}

func (e *Engine) CopyImage(ctx context.Context, from, to, _ string) error {
	return fakeCopy{to: from}.Pass(ctx, true)
}

func (e *Engine) next(id int) string { return filepath.Join(e.Dir, fmt.Sprint(id), "layer.new") }

func (e *Engine) NextImage(id int) (string, error) { return e.next(id), e.DropNextLayer(id) }

func (e *Engine) NextVolumeImage(id int, source string) string {
	return filepath.Join(e.Dir, fmt.Sprint(id), "volumes.new", source)
}

func (e *Engine) NextLayer(
	ctx context.Context, spec runtime.Spec, from string, volumes ...runtime.VolumeCopy,
) (string, error) {
	next, err := e.NextImage(spec.ID)
	if from == "" {
		return next, errors.Join(err, os.MkdirAll(next, 0o755))
	}
	c := fakeCopy{next: from}
	for _, v := range volumes {
		c[e.NextVolumeImage(spec.ID, v.Source)] = v.Image
	}
	return next, errors.Join(err, c.Pass(ctx, true), e.at(ctx, "copy"))
}

func (e *Engine) DropNextLayer(id int) error {
	return errors.Join(os.RemoveAll(e.NextVolumeImage(id, "")), os.RemoveAll(e.next(id)))
}

func (e *Engine) ExchangeVolumes(spec runtime.Spec) error {
	err := e.at(context.Background(), "volumes")
	for _, f := range spec.Mounts {
		next := e.NextVolumeImage(spec.ID, f.Source)
		files := e.VolumeFiles(f.Source)
		if missing, _ := absent(next); err == nil && missing == "" {
			if err := os.MkdirAll(files, 0o755); err != nil {
				return err
			}
			err = replaceDir(next, files)
		}
	}
	return err
}

func (e *Engine) ExchangeLayer(spec runtime.Spec) error {
	id := spec.ID
	layer, err := e.Layer(id)
	if err := errors.Join(err, e.at(context.Background(), "exchange")); err != nil {
		return err
	}
	if err := replaceDir(e.next(id), layer); err != nil {
		return err
	}
	return e.at(context.Background(), "exchanged")
}

func (e *Engine) VolumeSize(string) (int64, error) { return 1 << 20, nil }

func (e *Engine) Volumes() (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(e.Dir, "volumes"))
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return names, err
}

func (e *Engine) DropVolume(name string) (func() error, error) {
	return func() error { return nil }, os.RemoveAll(filepath.Join(e.Dir, "volumes", name))
}

func (e *Engine) SavedDir(id int) string { return filepath.Join(e.Dir, fmt.Sprint(id), "saved") }

func (e *Engine) CreateSavedDir(id int) (string, error) {
	return e.SavedDir(id), os.MkdirAll(e.SavedDir(id), 0o700)
}

func (e *Engine) MemoryDir(id int) string { return filepath.Join(e.SavedDir(id), "memory") }

// CreateData creates the layer and the volumes that are absent, as the real engine does when it mounts a root.
func (e *Engine) CreateData(spec runtime.Spec) error {
	_, err := e.Layer(spec.ID)
	for _, f := range spec.Mounts {
		if f.IsLocalVolume() {
			err = errors.Join(err, os.MkdirAll(filepath.Join(e.Dir, "volumes", f.Source), 0o755))
		}
	}
	return err
}

// receive creates what the target of a migration has before the commit.
func (e *Engine) receive(s *state.State, op *cluster.Operation, from *Engine) (err error) {
	c := s.Container(op.Container)
	records := []cluster.OwnerRecord{s.ContainerRecord(c)}
	for _, source := range op.Volumes {
		records = append(records, s.VolumeRecord(s.VolumeBySource(source)))
	}
	for _, r := range records {
		r.Incoming = true
		err = errors.Join(err, ownership.Store{Dir: e.Dir}.Write(r))
	}
	err = errors.Join(err, e.CreateData(runtime.Spec{ID: c.ID, Mounts: spec.Mounts(c)}))
	if layer, absent := from.Layer(c.ID); absent == nil {
		to, _ := e.Layer(c.ID)
		err = errors.Join(err, e.CopyImage(context.Background(), layer, to, ""))
	}
	for _, snap := range c.Snapshots {
		saved := worker.SnapshotDir(from, c.ID, snap.Name)
		if missing, _ := absent(saved); missing == "" {
			err = errors.Join(err, e.CopyImage(context.Background(), saved, worker.SnapshotDir(e, c.ID, snap.Name), ""))
		}
	}
	if missing, _ := absent(from.MemoryDir(c.ID)); missing == "" {
		err = errors.Join(err, e.CopyImage(context.Background(), from.MemoryDir(c.ID), e.MemoryDir(c.ID), ""))
	}
	for i, image := range from.ImagePaths(c.ID, op.Volumes) {
		if version, absent := os.ReadFile(filepath.Join(filepath.Dir(image), "version")); absent == nil {
			err = errors.Join(err,
				os.WriteFile(filepath.Join(filepath.Dir(e.ImagePaths(c.ID, op.Volumes)[i]), "version"), version, 0o600))
		}
	}
	return err
}

func absent(path string) (string, error) {
	if _, err := os.Stat(path); err != nil {
		return path, nil
	}
	return "", nil
}

func (e *Engine) MissingLayer(id int) (string, error) {
	if path, err := absent(e.ImagePaths(id, nil)[0]); path == "" { // a promoted standby copy
		return "", err
	}
	return absent(filepath.Join(e.Dir, fmt.Sprint(id), "layer"))
}

func (e *Engine) MissingVolume(name string) (string, error) {
	return absent(filepath.Join(e.Dir, "volumes", name))
}

func (e *Engine) MoveOut(ctx context.Context, id int, to string) error {
	if err := os.Rename(filepath.Join(e.Dir, fmt.Sprint(id)), to); err != nil {
		return err
	}
	return e.Destroy(ctx, id)
}

func (e *Engine) MoveVolumeOut(name, to string) error {
	return os.Rename(filepath.Join(e.Dir, "volumes", name), to)
}

func (e *Engine) ResizeVolume(runtime.DirMount) (err error) {
	e.With(func(e *Engine) { err = e.UpdateErr })
	return err
}

type fakeMounter struct{ *Engine }

func (e fakeMounter) Attach(ctx context.Context, spec runtime.Spec, _ []string) (time.Duration, error) {
	if err := e.CreateData(spec); err != nil {
		return 0, err
	}
	if err := spec.Mounted(ctx, ""); err != nil {
		return 0, err
	}
	return 0, e.at(ctx, "attach")
}

func (e fakeMounter) Detach(ctx context.Context, _ runtime.Spec, _ []string) (time.Duration, error) {
	return 0, e.at(ctx, "detach")
}

func (e fakeMounter) Attached(runtime.Spec, []string) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	err := e.MountsErr
	e.MountsErr = nil
	return 0, err
}

// ErrNoCapture is the failure of every backup, because the fake engine has no file systems to mount.
var ErrNoCapture = errors.New("the fake engine cannot capture disks")

// Unmount is the first call of a backup.
func (f fakeImages) Unmount(string) error {
	return errors.Join(f.engine.at(context.Background(), "capture"), ErrNoCapture)
}
