// Package lvm is a storage pool whose disks are logical volumes, in a volume group or in one of its thin pools. It runs
// the host's own LVM commands. It touches only the volumes that have the tag of its cluster and storage pool.
//
// A volume is activated at its first use after a boot, and then stays active. It is mounted through a front device of
// package mapper, so that no LVM command runs during the downtime of a migration.
//
// The one rule for callers: change a disk only through one Pool, which remembers the sizes of active disks.
package lvm

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"strings"
	"sync"

	"github.com/vzcluster/vzcluster/runtime/disk/mapper"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
)

// ownerTag starts the tags that say whose a volume or a volume group is.
const ownerTag = "vzcluster.pool="

// Pool implements pool.Managed.
type Pool struct {
	name        string
	group, thin string
	prefix      string // comes before the ID in the name of a volume
	tag         string // of each volume
	host        string // starts the marks of all storage pools of this host
	mark        string // the tag of the volume group

	dumping sync.Mutex // a thin pool has one snapshot of its metadata at a time
	mu      sync.Mutex
	disks   map[string]*state // by ID
}

// state is locked while a disk is changed, activated or attached.
type state struct {
	sync.Mutex
	size int64 // 0: unknown
}

// New implements pool.Kind.
func New(d pool.Definition) pool.Managed {
	p := &Pool{name: d.Name, disks: map[string]*state{}}
	p.prefix = fmt.Sprintf("vz-%08x-", crc32.ChecksumIEEE([]byte(d.Cluster+d.ID)))
	p.group, p.thin, _ = strings.Cut(d.Source, "/")
	p.tag = ownerTag + d.Cluster + "/" + d.ID
	p.host = ownerTag + d.Cluster + "/" + d.Host + "/"
	p.mark = p.host + d.ID
	return p
}

// SetUp implements pool.Managed. The storage pools of one host may share a volume group.
func (p *Pool) SetUp(ctx context.Context) error {
	s, err := p.inspect(ctx)
	if errors.Is(err, errNotInstalled) {
		return fmt.Errorf("the volume group %s: %w: %w", p.group, pool.ErrAbsent, err)
	}
	if err == nil && p.thin != "" {
		err = s.thin.checkThin(p.thinPath())
	}
	if err != nil {
		return err
	}
	for tag := range strings.SplitSeq(s.Tags, ",") {
		if strings.HasPrefix(tag, ownerTag) && !strings.HasPrefix(tag, p.host) {
			return fmt.Errorf("the volume group %s belongs to another host or cluster, and two hosts must not use "+
				"the same one; if that host no longer sees it, run 'vgchange --deltag %s %[1]s'", p.group, tag)
		}
	}
	return change(ctx, "vgchange", "--addtag", p.mark, p.group)
}

// TearDown implements pool.Managed.
func (p *Pool) TearDown(ctx context.Context) error {
	s, err := p.survey(ctx)
	if err != nil {
		return err
	}
	if len(p.disksIn(s)) > 0 {
		return fmt.Errorf("the storage pool %s still has disks in the volume group %s; see 'vzcluster orphan ls'",
			p.name, p.group)
	}
	return change(ctx, "vgchange", "--deltag", p.mark, p.group)
}

// Path implements pool.Pool.
func (p *Pool) Path(id string) string { return "/dev/" + p.volumePath(id) }

func (p *Pool) volumePath(id string) string { return p.group + "/" + p.prefix + id }

func (p *Pool) thinPath() string { return p.group + "/" + p.thin }

// frontName cannot be the name of a logical volume's device, because LVM allows no colon.
func (p *Pool) frontName(id string) string { return p.prefix + id + ":front" }

func (p *Pool) lock(id string) *state {
	p.mu.Lock()
	if p.disks[id] == nil {
		p.disks[id] = &state{}
	}
	d := p.disks[id]
	p.mu.Unlock()
	d.Lock()
	return d
}

// find returns the volume of a complete disk.
func (p *Pool) find(s survey, id string) (volume, error) {
	v := s.volumes[p.prefix+id]
	if !hasTag(v.Tags, p.tag) || v.diskSize() == 0 {
		return v, &fs.PathError{Op: "find", Path: p.Path(id), Err: fs.ErrNotExist}
	}
	return v, nil
}

// claim checks that a new disk can have an ID, and removes the volume of an interrupted attempt.
func (p *Pool) claim(ctx context.Context, s *survey, id string) error {
	v, exists := s.volumes[p.prefix+id]
	if !exists {
		return nil
	}
	if !hasTag(v.Tags, p.tag) || v.diskSize() != 0 {
		return &fs.PathError{Op: "create", Path: p.Path(id), Err: fs.ErrExist}
	}
	s.Free += v.Size
	return p.removeVolume(ctx, id)
}

// Create implements pool.Pool. A plain volume always has its space, and a thin one never.
func (p *Pool) Create(ctx context.Context, id string, size int64, _ bool) error {
	d := p.lock(id)
	defer d.Unlock()
	s, err := p.measure(ctx)
	if err != nil {
		return err
	}
	if err := p.claim(ctx, &s, id); err != nil {
		return err
	}
	total := s.volumeSize(size)
	if err := p.needSpace(s, total); err != nil {
		return err
	}
	args := []string{
		"lvcreate", "--yes", "--name", p.prefix + id, "--addtag", p.tag, "--setactivationskip", "y",
		"--ignoreactivationskip",
	}
	if p.thin != "" {
		args = append(args, "--addtag", tagOfSize(size), "--virtualsize", bytesArg(total), "--thin", p.thinPath())
		err = change(ctx, args...)
	} else {
		err = p.createPlain(ctx, args, id, size, total)
	}
	if err == nil {
		d.size = size
	}
	return err
}

func (p *Pool) createPlain(ctx context.Context, lvcreate []string, id string, size, total int64) error {
	// With these flags, LVM keeps udev away until it has wiped the signatures that earlier data may contain.
	lvcreate = append(lvcreate, "--zero", "y", "--wipesignatures", "y", "--size", bytesArg(total), p.group)
	if err := change(ctx, lvcreate...); err != nil {
		return err
	}
	err := p.clear(ctx, id, 0)
	if err == nil {
		err = change(ctx, "lvchange", "--addtag", tagOfSize(size), p.volumePath(id))
	}
	if err != nil {
		return errors.Join(err, p.removeVolume(context.WithoutCancel(ctx), id))
	}
	return nil
}

func bytesArg(size int64) string { return fmt.Sprintf("%db", size) }

// Clone implements pool.Pool.
func (p *Pool) Clone(ctx context.Context, from, to string) error {
	s, err := p.measure(ctx)
	if err != nil {
		return err
	}
	if p.thin == "" {
		return errors.ErrUnsupported
	}
	origin, err := p.find(s, from)
	if err != nil {
		return err
	}
	if err := p.claim(ctx, &s, to); err != nil {
		return err
	}
	if err := p.needSpace(s, 0); err != nil {
		return err
	}
	return change(ctx, "lvcreate", "--snapshot", "--name", p.prefix+to, "--addtag", p.tag, "--addtag",
		tagOfSize(origin.diskSize()), "--setactivationskip", "y", "--permission", "rw", p.volumePath(from))
}

// Resize implements pool.Pool.
func (p *Pool) Resize(ctx context.Context, id string, size int64, _ bool) error {
	d := p.lock(id)
	defer d.Unlock()
	if err := p.activate(ctx, id, d); err != nil || d.size == size {
		return err
	}
	s, err := p.measure(ctx)
	if err != nil {
		return err
	}
	v, err := p.find(s, id)
	if err != nil {
		return err
	}
	if err := p.setWritable(ctx, id, true); err != nil {
		return err
	}
	d.size = 0 // a step may fail after it has taken effect
	if size > v.diskSize() {
		err = p.grow(ctx, s, id, size)
	} else {
		err = p.shrink(ctx, s, id, size)
	}
	if err == nil {
		d.size = size
	}
	return err
}

func (p *Pool) grow(ctx context.Context, s survey, id string, size int64) error {
	v := s.volumes[p.prefix+id]
	if total := s.volumeSize(size); total > v.Size {
		if err := p.needSpace(s, total-v.Size); err != nil {
			return err
		}
		if err := change(ctx, "lvextend", "--size", bytesArg(total), p.volumePath(id)); err != nil {
			return err
		}
	}
	if err := p.clear(ctx, id, v.diskSize()); err != nil {
		return err
	}
	return p.setSize(ctx, id, v.diskSize(), size)
}

func (p *Pool) shrink(ctx context.Context, s survey, id string, size int64) error {
	v := s.volumes[p.prefix+id]
	if err := p.setSize(ctx, id, v.diskSize(), size); err != nil {
		return err
	}
	// A thin volume keeps its size, because lvreduce would not free its blocks.
	if total := s.volumeSize(size); total < v.Size && p.thin == "" {
		reduce := []string{"lvreduce", "--force", "--size", bytesArg(total), p.volumePath(id)}
		// From version 2.03.17, LVM examines the file system without this flag. Older versions refuse the flag.
		if change(ctx, append(reduce, "--fs", "ignore")...) != nil {
			if err := change(ctx, reduce...); err != nil {
				return err
			}
		}
	}
	return p.clear(ctx, id, size)
}

// setSize records the size of a disk, and applies it to the front device if there is one.
func (p *Pool) setSize(ctx context.Context, id string, old, size int64) error {
	err := change(ctx, "lvchange", "--deltag", tagOfSize(old), "--addtag", tagOfSize(size), p.volumePath(id))
	if err != nil {
		return err
	}
	front, err := p.Device(id)
	if front == nil {
		return err
	}
	defer front.Close()
	return mapper.Resize(p.frontName(id), p.Path(id), size)
}

// Remove implements pool.Pool. It fails for a disk that stays open or mounted.
func (p *Pool) Remove(ctx context.Context, id string) error {
	d := p.lock(id)
	defer d.Unlock()
	s, err := p.survey(ctx)
	if err != nil {
		return err
	}
	if hasTag(s.volumes[p.prefix+id].Tags, p.tag) {
		d.size = 0
		if err := whileInUse(ctx, func() error { return p.checkDetached(id) }); err != nil {
			return err
		}
		if err := p.removeVolume(ctx, id); err != nil {
			return err
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.disks, id)
	return nil
}

func (p *Pool) removeVolume(ctx context.Context, id string) error {
	return change(ctx, "lvremove", "--yes", p.volumePath(id))
}
