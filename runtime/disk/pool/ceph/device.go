package ceph

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/disk/blocktrace"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// linksDir has a link to the device of each mapped disk. Entries name those links, so it can never change.
const linksDir = "/run/vzcluster-rbd"

// mappings maps the disks of one pool to block devices. A disk is mapped at its first use after a boot, and stays
// mapped until it is removed. It is safe for concurrent use.
type mappings struct {
	client
	prefix string
	locks  wait.Locks[string] // by ID
}

func (m *mappings) link(id string) string { return filepath.Join(linksDir, m.prefix+id) }

// sequenceFile holds the result of sequenceOf from when the link was made.
func (m *mappings) sequenceFile(id string) string { return m.link(id) + ".sequence" }

// sequenceOf returns a text that no other mapping of this boot has, or "" if a device does not exist.
func sequenceOf(device string) string {
	var st unix.Stat_t
	if unix.Stat(device, &st) != nil {
		return ""
	}
	sequence, _ := os.ReadFile(blocktrace.Sysfs(st.Rdev) + "diskseq")
	return string(sequence)
}

// find returns the device of a disk, or "". A person may have given the number of its former device to another image.
func (m *mappings) find(id string) string {
	device, _ := os.Readlink(m.link(id))
	was, _ := os.ReadFile(m.sequenceFile(id))
	if len(was) == 0 || string(was) != sequenceOf(device) {
		return ""
	}
	return device
}

// ask returns the device of a disk according to the kernel, or "". It needs no server.
func (m *mappings) ask(ctx context.Context, id string) (string, error) {
	var mapped []struct{ Pool, Name, Snap, Device string }
	err := m.query(ctx, &mapped, "rbd", "device", "list")
	for _, d := range mapped {
		if d.Pool == m.pool && d.Name == m.prefix+id && d.Snap == "-" {
			return d.Device, nil
		}
	}
	return "", err
}

// isCutOff reports whether a mapping without a loop device fails to read. The kernel never recovers one that has been
// on the blocklist.
func isCutOff(device string) bool {
	if attached, err := loop.Find(device); attached != nil || err != nil {
		attached.Close()
		return false
	}
	f, err := os.OpenFile(device, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return false
	}
	defer f.Close()
	aligned, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return false
	}
	defer unix.Munmap(aligned)
	_, err = f.ReadAt(aligned, 0)
	return err != nil && !errors.Is(err, io.EOF)
}

// ensure returns the device of a locked disk. It maps the disk if it has no device, or one that is cut off.
func (m *mappings) ensure(ctx context.Context, id string) (string, error) {
	if device := m.find(id); device != "" {
		if !isCutOff(device) {
			return device, nil
		}
		if err := m.rbd(ctx, "device", "unmap", device); err != nil {
			return "", err
		}
	}
	if err := os.Remove(m.link(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	device, err := m.ask(ctx, id)
	if err != nil {
		return "", err
	}
	return m.register(ctx, id, device)
}

// add maps a disk that was just created, and so has no device yet.
func (m *mappings) add(ctx context.Context, id string) error {
	defer m.locks.Lock(id)()
	_, err := m.register(ctx, id, "")
	return err
}

// register gives a locked disk the link to its device, and returns that device. For "" it maps the disk first.
func (m *mappings) register(ctx context.Context, id, device string) (string, error) {
	device, err := m.mapWhole(ctx, m.pool+"/"+m.prefix+id, device)
	if err != nil {
		return "", err
	}
	sequence := sequenceOf(device)
	if sequence == "" {
		return "", fmt.Errorf("rbd has mapped %s to %q, which is no block device", m.prefix+id, device)
	}
	if err := os.MkdirAll(linksDir, 0o700); err != nil {
		return "", err
	}
	if err := os.WriteFile(m.sequenceFile(id), []byte(sequence), 0o600); err != nil {
		return "", err
	}
	return device, os.Symlink(device, m.link(id))
}

// remove unmaps a disk (idempotent). It fails for one that stays in use.
func (m *mappings) remove(ctx context.Context, id string) error {
	defer m.locks.Lock(id)()
	device, err := m.ask(ctx, id)
	if err == nil && device != "" {
		if f, err := openLocked(device); err == nil { // that waits for the end of its last mount
			f.Close()
		}
		if err = m.rbd(ctx, "device", "unmap", device); err == nil {
			device, err = m.ask(ctx, id)
		}
	}
	if err == nil && device != "" {
		err = fmt.Errorf("%s is still mapped to %s", m.prefix+id, device)
	}
	if err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(m.link(id)), os.RemoveAll(m.sequenceFile(id)))
}

// withDevice calls use with the device of a disk.
func (p *Pool) withDevice(ctx context.Context, id string, use func(device string) error) error {
	unlock := p.mappings.locks.Lock(id)
	device, err := p.mappings.ensure(ctx, id)
	unlock()
	if err != nil {
		return p.explain(ctx, id, err)
	}
	return use(device)
}

func openLocked(device string) (*os.File, error) {
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	if err := loop.Lock(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Open implements pool.Pool.
func (p *Pool) Open(ctx context.Context, id string, write bool) (*pool.Disk, error) {
	d := &pool.Disk{}
	open := os.Open
	if write {
		open = openLocked
		d.Release = func() error { return loop.Unlock(d.File) }
	}
	err := p.withDevice(ctx, id, func(string) (err error) {
		d.File, err = open(p.Path(id))
		return err
	})
	if err != nil {
		return nil, err
	}
	if d.Size, err = sizeOf(d.File); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// sizeOf returns the bytes of an open device, and leaves its offset at the start.
func sizeOf(device *os.File) (int64, error) {
	size, err := device.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = device.Seek(0, io.SeekStart)
	}
	return size, err
}

// Attach implements pool.Pool. The device is a loop device on top of the mapping, because only the number of that can
// be chosen.
func (p *Pool) Attach(ctx context.Context, id string, minor uint32) (dev *os.File, err error) {
	err = p.withDevice(ctx, id, func(device string) (err error) {
		dev, err = loop.Attach(device, loop.Options{Minor: minor})
		return err
	})
	return dev, err
}

// Device implements pool.Pool.
func (p *Pool) Device(id string) (*os.File, error) {
	device := p.mappings.find(id)
	if device == "" {
		return nil, nil
	}
	return loop.Find(device)
}

// Resize implements pool.Pool.
func (p *Pool) Resize(ctx context.Context, id string, size int64, _ bool) error {
	d, err := p.Open(ctx, id, false)
	if err != nil {
		return err
	}
	defer d.Close()
	if d.Size == size {
		return nil
	}
	err = p.rbd(ctx, "resize", "--no-progress", "--allow-shrink", "--size", sizeArg(size), p.image(id))
	if err != nil {
		return p.explain(ctx, id, err)
	}
	for deadline := time.Now().Add(commandTimeout); d.Size != size; { // the kernel learns of it a little later
		if time.Now().After(deadline) {
			return fmt.Errorf("%s has not taken the new size of %s", d.Name(), p.image(id))
		}
		if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
			return err
		}
		if d.Size, err = sizeOf(d.File); err != nil {
			return err
		}
	}
	if err := unix.IoctlSetInt(int(d.Fd()), unix.BLKFLSBUF, 0); err != nil { // it keeps the pages beyond a new end
		return &os.PathError{Op: "flush", Path: d.Name(), Err: err}
	}
	dev, err := p.Device(id)
	if dev == nil {
		return err
	}
	defer dev.Close()
	return os.NewSyscallError("LOOP_SET_CAPACITY", unix.IoctlSetInt(int(dev.Fd()), unix.LOOP_SET_CAPACITY, 0))
}
