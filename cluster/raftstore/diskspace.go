package raftstore

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/reserve"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Errors of a leader whose disk is full. Nothing was changed.
var (
	ErrFull = errors.New("the disk that holds the cluster state is full")
	// ErrFreeFirst is the ErrFull of a sole voter, which still accepts commands that free space.
	ErrFreeFirst = fmt.Errorf("only commands that free disk space are accepted: %w", ErrFull)
)

// The log preallocates space past its end, so that commands that free space can be committed on a full disk. It
// allocates more when less than minReserve remains.
const (
	maxReserve = 4 * maxCommand
	minReserve = maxReserve / 2
)

// reserveIn returns the reserve of the log in dir. It has space only on ZFS, where the log cannot preallocate any.
func reserveIn(dir string) reserve.Dir { return reserve.Dir(filepath.Join(dir, "reserve")) }

// Full reports whether this replica's log cannot grow. The replica then leads only if it is the sole voter, and accepts
// only commands that free space.
func (s *Store) Full() bool { return !s.cfg.HasSpace() }

// ensureSpace preallocates space for a file, and reports whether it can grow by minReserve bytes. If that cannot be
// determined, it returns true.
func ensureSpace(path string) bool {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return true
	}
	defer f.Close()
	fd := int(f.Fd())
	if isCopyOnWrite(fd) {
		return hasFreeBlocks(fd)
	}
	var st unix.Stat_t
	reserved := func() bool { return unix.Fstat(fd, &st) != nil || st.Blocks*512-st.Size >= minReserve }
	if reserved() {
		return true
	}
	err = unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, st.Size+maxReserve)
	if reserve.IsFull(err) {
		return false
	}
	return reserved() || hasFreeBlocks(fd) // some file systems reserve nothing
}

// hasFreeBlocks reports whether a file system has minReserve bytes free, or does not count blocks.
func hasFreeBlocks(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) != nil || st.Blocks == 0 || int64(st.Bfree)*st.Bsize >= minReserve
}

const noCOW = 0x00800000 // FS_NOCOW_FL

// isCopyOnWrite reports whether the file is on btrfs without the NOCOW flag, which makes preallocation useless.
func isCopyOnWrite(fd int) bool {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil || st.Type != unix.BTRFS_SUPER_MAGIC {
		return false
	}
	flags, err := unix.IoctlGetInt(fd, unix.FS_IOC_GETFLAGS)
	return err == nil && flags&noCOW == 0
}

// disableCopyOnWrite makes btrfs overwrite new files in dir in place, like other file systems.
func disableCopyOnWrite(dir string) {
	f, err := os.Open(dir)
	if err != nil {
		return
	}
	defer f.Close()
	if flags, err := unix.IoctlGetInt(int(f.Fd()), unix.FS_IOC_GETFLAGS); err == nil {
		_ = unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, flags|noCOW)
	}
}

// guardedLog is a log store that rejects writes when refuses returns true.
type guardedLog struct {
	raft.LogStore
	refuses func() bool
}

// StoreLog implements raft.LogStore.
func (l guardedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. An error makes a leader step down.
func (l guardedLog) StoreLogs(entries []*raft.Log) error {
	if l.refuses() {
		return ErrFull
	}
	return l.LogStore.StoreLogs(entries)
}

// guardedTransport requests no votes while the disk is full. The replica must still detect a lost leader, or it would
// block the election of others.
type guardedTransport struct {
	*raft.NetworkTransport
	store *Store
}

// RequestPreVote implements raft.WithPreVote.
func (c guardedTransport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if c.store.Full() {
		return ErrFull
	}
	return c.store.preVote(req, resp, func() error { return c.NetworkTransport.RequestPreVote(id, to, req, resp) })
}

// otherVoters returns the voters except this replica.
func (s *Store) otherVoters() []Member {
	return slices.DeleteFunc(s.Members(), func(m Member) bool { return !m.Voter || m.Name == s.cfg.Name })
}

func (s *Store) soleVoter() bool { return len(s.otherVoters()) == 0 }

// watchSpace keeps space reserved for the log, and transfers leadership when the disk is full.
func (s *Store) watchSpace() {
	for was := false; ; {
		if r := reserveIn(s.cfg.Dir); r.IsOnZFS() {
			r.Grow()
		}
		full := s.Full()
		if full && !was {
			s.cfg.Log.Error("the disk that holds the cluster state is full; "+
				"this host leads only if it is the sole voter", "dir", s.cfg.Dir)
		}
		was = full
		s.full.Store(full)
		if others := s.otherVoters(); full && s.IsLeader() && len(others) > 0 {
			// Pick at random: raft would always choose the same voter, which may also be full. The next tick retries.
			next := others[rand.IntN(len(others))]
			_ = s.TransferTo(next.Name)
		}
		interval := s.cfg.HeartbeatTimeout
		if full {
			interval /= 2 // faster than it could be re-elected
		}
		select {
		case <-s.stop:
			return
		case <-time.After(wait.Aligned(interval)):
		}
	}
}
