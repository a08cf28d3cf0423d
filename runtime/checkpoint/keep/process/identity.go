package process

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// identity holds the peer credentials of a unix socket: those of the process that called connect, listen or socketpair.
type identity struct {
	PID       int      `json:"pid,omitempty"`        // 0 if that process has exited
	FormerPID int      `json:"former_pid,omitempty"` // of a process that has exited; another may have it now
	UID       uint32   `json:"uid,omitempty"`
	GID       uint32   `json:"gid,omitempty"`
	Groups    []uint32 `json:"groups,omitempty"`
}

const (
	nobody    = 65534 // what the container sees for an id that it does not have
	maxGroups = 65536 // NGROUPS_MAX
)

func (id identity) equal(other identity) bool {
	sameGroups := id.GID == other.GID && slices.Equal(id.Groups, other.Groups)
	sameProcess := id.PID == other.PID && id.FormerPID == other.FormerPID
	return sameProcess && id.UID == other.UID && sameGroups
}

func (id identity) isRoot() bool { return id.UID == 0 && id.GID == 0 }

func (id identity) validate() error {
	if id.PID < 0 || id.FormerPID < 0 || len(id.Groups) > maxGroups {
		return errors.New("the peer credentials are invalid")
	}
	return errors.Join(validateIDs(id.UID, id.GID), validateIDs(id.Groups...))
}

// peerOf returns the peer credentials of a unix socket, or nil if it has none.
func (in *inventory) peerOf(fd int) (*identity, error) {
	cred, err := unix.GetsockoptUcred(fd, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return nil, fmt.Errorf("failed to read SO_PEERCRED: %w", err)
	}
	if cred.Uid == ^uint32(0) {
		return nil, nil
	}
	groups, err := getOption(fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS, make([]byte, 256))
	if err == unix.ERANGE {
		groups, err = getOption(fd, unix.SOL_SOCKET, unix.SO_PEERGROUPS, make([]byte, 4*maxGroups))
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read SO_PEERGROUPS: %w", err)
	}
	id := in.identify(*cred, groups)
	if kernel, err := taskinfo.Open(); err == nil && id.PID == 0 { // checkThreads reports the error
		id.FormerPID = kernel.PeerPID(fd, in.init().namespace("pid"))
	}
	return &id, nil
}

// identify translates credentials of the host. Groups is an array of gid_t.
func (in *inventory) identify(cred unix.Ucred, groups []byte) identity {
	inner := func(host uint32) uint32 {
		if id, ok := in.innerID(host); ok {
			return id
		}
		return nobody
	}
	id := identity{UID: inner(cred.Uid), GID: inner(cred.Gid)}
	if t := in.byPID[int(cred.Pid)]; t != nil {
		id.PID = t.inner
	}
	for group := range slices.Chunk(groups, 4) {
		id.Groups = append(id.Groups, inner(binary.NativeEndian.Uint32(group)))
	}
	slices.Sort(id.Groups)
	return id
}
