package storage

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// spareParts is spare space that counts what is left of it.
type spareParts struct{ left int }

func (p *spareParts) Bytes(string) int64 { return int64(p.left) << 50 }

func (p *spareParts) Reclaim(pool string) bool {
	if p.left == 0 || pool != runtime.LocalPool {
		return false
	}
	p.left--
	return true
}

func TestSpareSpaceGivesWay(t *testing.T) {
	parts := &spareParts{left: 3}
	s := Images{Spare: &Spare{}}
	s.Spare.Set(parts)
	image := filepath.Join(t.TempDir(), "layer.img")
	if free, err := s.Available(filepath.Dir(image)); err != nil || free < 3<<50 {
		t.Errorf("%d bytes are available: %v", free, err)
	}
	if err := s.WithSpace(image, func() error { return os.ErrPermission }); err == nil || parts.left != 3 {
		t.Errorf("another error left %d parts: %v", parts.left, err)
	}
	err := s.WithSpace(image, func() error {
		if parts.left > 1 {
			return unix.ENOSPC
		}
		return nil
	})
	if err != nil || parts.left != 1 {
		t.Errorf("%d parts are left: %v", parts.left, err)
	}
	if err := s.Create(image, runtime.Space{Bytes: 15 << 40}); err == nil || parts.left != 0 {
		t.Errorf("a disk that is too large left %d parts: %v", parts.left, err)
	}
}
