package directory

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/spare"
)

// markerFile holds the pool.Definition of the pool that a directory belongs to. Every pool and host uses the same name
// for it, so that only one of them can create it.
const markerFile = "pool.json"

func (p Pool) marker() string { return filepath.Join(p.dir, markerFile) }

// readMarker returns fs.ErrNotExist if there is no marker, and another error unless the marker is that of p.
func (p Pool) readMarker() error {
	raw, err := os.ReadFile(p.marker())
	if err != nil {
		return err
	}
	var has pool.Definition
	want := p.definition
	const remedy = "if that storage pool no longer exists, delete"
	switch {
	case json.Unmarshal(raw, &has) != nil:
		return fmt.Errorf("%s is damaged, or another host is writing it; each host needs a directory of its own",
			p.marker())
	case has.Cluster != want.Cluster:
		return fmt.Errorf("%s belongs to the storage pool %s of another cluster; %s %s", want.Source, has.Name, remedy,
			p.marker())
	case has.Host != want.Host && !has.Shared && !want.Shared:
		return fmt.Errorf("the hosts %s and %s both see %s; give each host a directory of its own, or use --shared",
			has.Host, want.Host, want.Source)
	case has.ID != want.ID:
		return fmt.Errorf("%s already belongs to the storage pool %s; %s %s", want.Source, has.Name, remedy, p.marker())
	}
	return nil
}

// isOwnMarker keeps a repair from bringing back the marker of a former pool, which a user has deleted.
func (p Pool) isOwnMarker(raw []byte) bool {
	var has pool.Definition
	return json.Unmarshal(raw, &has) == nil && has.ID == p.definition.ID && has.Cluster == p.definition.Cluster
}

// checkMarker returns pool.ErrUnavailable unless the directory has the marker of p.
func (p Pool) checkMarker() error {
	if p.dir == "" {
		return nil
	}
	err := p.readMarker()
	if errors.Is(err, fs.ErrNotExist) && p.definition.Shared {
		// An NFS client remembers that a name was missing, until the directory above it is opened.
		for _, dir := range []string{p.definition.Source, p.dir} {
			opened, _ := os.Open(dir)
			opened.Close()
		}
		err = p.readMarker()
	}
	if err != nil && spare.Repair(p.marker(), p.isOwnMarker) == nil {
		err = p.readMarker()
	}
	if errors.Is(err, fs.ErrNotExist) {
		return pool.Unavailable(p.definition.Name, fmt.Sprintf("%s is missing on %s; mount its disk on %s",
			p.marker(), p.definition.Host, p.definition.Source))
	}
	if err != nil {
		return pool.Unavailable(p.definition.Name, err.Error())
	}
	return nil
}

// SetUp implements pool.Managed.
func (p Pool) SetUp(context.Context) error {
	source := p.definition.Source
	if !filepath.IsAbs(source) {
		return fmt.Errorf("%q is not an absolute path", source)
	}
	err := os.Mkdir(p.dir, 0o700)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the directory %s: %w", source, pool.ErrAbsent)
	}
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := p.checkShareable(); err != nil {
		return err
	}
	raw, err := json.Marshal(p.definition)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(p.marker(), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return p.readMarker()
	} else if err != nil {
		return err
	}
	_, err = f.Write(raw)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	spare.Keep(p.marker())
	return atomicfile.Sync(p.dir, source)
}

// checkShareable refuses the directory of a shared pool if its file system cannot clone files.
func (p Pool) checkShareable() error {
	if !p.definition.Shared {
		return nil
	}
	can, err := Try(p.dir)
	if err != nil || can.Clones {
		return err
	}
	_ = os.Remove(p.dir) // it stays if it holds files
	return fmt.Errorf("the file system of %s cannot clone files, and each host needs its own clone of a disk; use "+
		"NFS 4.2 from a server with XFS, Btrfs or ZFS, or use --ceph", p.definition.Source)
}

// TearDown implements pool.Managed.
func (p Pool) TearDown(context.Context) error {
	return p.whileAvailable(func() error {
		disks, err := p.disks("")
		if err != nil {
			return err
		}
		if len(disks) > 0 {
			return fmt.Errorf("the storage pool %s still has disks in %s on %s; see 'vzcluster orphan ls'",
				p.definition.Name, p.dir, p.definition.Host)
		}
		if err := spare.Remove(p.marker()); err != nil {
			return err
		}
		_ = os.Remove(p.dir) // it stays if it holds other files
		return nil
	})
}
