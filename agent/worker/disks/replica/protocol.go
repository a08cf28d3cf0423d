// Package replica keeps the disks of highly available containers copied to their standbys. The Syncer runs on the owner
// and sends syncs. The Keeper runs on the standby's host, receives them, and turns its copy into the container's data
// after a takeover. Package standby owns the files of a copy. This package decides nothing about leases or failovers.
//
// The one rule for callers: call Keeper.Promote before the data of a container that has failed over is checked or used.
package replica

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/compression"
)

// A session is one upgraded HTTP connection. Its messages are lines of JSON, and its blocks have the format of package
// blockcopy:
//
//	owner                  standby
//	hello            ->
//	                 <-    reply; the session ends if the copy is current
//	offer            ->
//	                 <-    reply
//	change maps      ->
//	                 <-    change maps, checksums
//	pass, commit     ->    (repeated)
//	                 <-    reply
//
// From the offer on, the owner's side has the format of package compression. A reply with an error may come at any
// time, and ends the session.
const (
	upgradeProtocol = "vzcluster-sync/1" // never changes; hello has the feature level
	maxMessage      = 64 << 10           // bytes
)

// assignment identifies whose disks are copied, and for which choice of a standby.
type assignment struct {
	Created    int64  `json:"created"` // of the container, in Unix nanoseconds
	Generation uint64 `json:"generation"`
	Serial     uint64 `json:"serial"`
	Layout     string `json:"layout"`
}

func assignmentOf(c *cluster.Container) assignment {
	return assignment{c.Created.UnixNano(), c.Generation, c.HA.Serial, c.DiskLayout()}
}

// sameCopy reports whether a copy for a is also one for b. A migration changes only the generation.
func (a assignment) sameCopy(b assignment) bool {
	return a.Created == b.Created && a.Serial == b.Serial && a.Layout == b.Layout
}

type hello struct {
	assignment
	Fingerprint string        `json:"fingerprint"` // of the owner's images
	Level       cluster.Level `json:"level"`       // of the owner
	Format      int           `json:"format"`      // the owner's compression.Version
}

// offer describes the disks that the owner has opened. It proves that a complete copy with these versions exists.
type offer struct {
	Sizes []int64         `json:"sizes"` // of the images, in bytes
	Disks []cluster.Stamp `json:"disks"`
}

type commit struct {
	Disks []cluster.Stamp `json:"disks"` // with the versions that the sync shows
	// After is the time from the arrival of the last reply to the instant that the sync shows. It is relative, so that
	// neither a difference of the clocks nor a delay makes the copy look newer than it is.
	After time.Duration `json:"after"`
	Final string        `json:"final,omitempty"` // the fingerprint of the images, if they are not in use
}

// errEnded means that the standby has cancelled the session. Nothing is wrong with the copy.
var errEnded = errors.New("the standby has ended the session, because its agent stops or its copy is needed otherwise")

type reply struct {
	Error string `json:"error,omitempty"`
	Ended bool   `json:"ended,omitempty"` // Error is errEnded
	// The reply to a hello describes the copy.
	Format  int           `json:"format,omitempty"` // the standby's compression.Version
	Usable  bool          `json:"usable,omitempty"`
	Lag     time.Duration `json:"lag,omitempty"`
	Current bool          `json:"current,omitempty"` // its last sync was final, with the fingerprint of the hello
}

// stream is one end of a session.
type stream struct {
	io.Writer
	in *bufio.Reader
}

func newStream(r io.Reader, w io.Writer) stream { return stream{w, bufio.NewReaderSize(r, maxMessage)} }

// send sends a message, and all blocks that were written before it.
func (s stream) send(message any) error {
	if err := json.NewEncoder(s).Encode(message); err != nil {
		return err
	}
	return s.flush()
}

// flush sends the blocks that were written.
func (s stream) flush() error {
	if w, ok := s.Writer.(*compression.Writer); ok {
		return w.Flush()
	}
	return nil
}

func (s stream) receive(message any) error {
	line, err := s.in.ReadSlice('\n')
	if err != nil {
		return fmt.Errorf("the connection failed: %w", err)
	}
	return json.Unmarshal(line, message)
}

func (s stream) reply() (r reply, err error) {
	if err = s.receive(&r); err == nil && r.Ended {
		err = errEnded
	} else if err == nil && r.Error != "" {
		err = errors.New(r.Error)
	}
	return r, err
}
