package migrate

import (
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/wire"
)

// Message kinds. Each comment names the sender and the body.
const (
	msgHello       = wire.FirstKind + iota // source: helloMsg
	msgReady                               // target: readyMsg; the operation is valid and nothing blocks it
	msgClock                               // source: clock probe; target: clockMsg
	msgPass                                // source: passMsg, then the chunks of one disk pass
	msgPassDone                            // target: the pass or transfer is stored
	msgPrepare                             // source
	msgPrepared                            // target
	msgImage                               // source: checkpointFileMsg, then the chunks of the file
	msgRestore                             // source: all images were sent
	msgAllow                               // source: the container is still frozen; the target may commit
	msgResumed                             // target: resumedMsg
	msgDone                                // target: finishedMsg; the source's copy is no longer needed
	msgPackets                             // source: packets buffered during the downtime; an empty frame ends them
	msgMemory                              // source: passMsg, then the chunks of one memory pass
	msgFetch                               // target: fetchMsg; the template must be fetched first
	msgSnapshots                           // source: chunks of snapshots and suspended memory follow
	msgPageRequest                         // target: memory.PageRequest, in post-copy
	msgPages                               // source: the requested pages
	msgComplete                            // target: post-copy has fetched all memory
	msgReconnect                           // source: reconnectMsg; a new connection for post-copy
	msgTmpfs                               // source: the chunks of one round over the tmpfs mounts follow
	msgDisks                               // source: disksMsg; target: chunks with its maps and checksums
	msgProbe                               // source: chunks follow until the target answers with their bytes per second
	msgMaps                                // source: chunks with new maps, after a wrong one; target: as for msgDisks
)

type helloMsg struct {
	Level     cluster.Level `json:"level"`  // of the source
	Format    int           `json:"format"` // the source's compression.Version
	Operation string        `json:"operation"`
	Source    *SourceInfo   `json:"source,omitempty"`
	Snapshots fingerprints  `json:"snapshots,omitempty"`
}

// disksMsg is followed by chunks with the change maps of the source's disks.
type disksMsg struct {
	Sizes []int64 `json:"sizes"` // in bytes, of the layer's image and of the operation's volumes
	// Shared names the disks that the target clones. The maps that follow are older than this message.
	Shared cluster.DiskRefs `json:"shared,omitzero"`
}

// readyMsg answers helloMsg. The source's later frames have the format of package compression.
type readyMsg struct {
	Format        int  `json:"format"`         // the target's compression.Version
	KeepsIdentity bool `json:"keeps_identity"` // the files will have the source's device numbers
	// Snapshots names those that the target still has.
	Snapshots []string `json:"snapshots,omitempty"`
	// Standby means that msgDisks takes the standby copy, so that the container cannot fail over from then on.
	Standby bool `json:"standby,omitempty"`
}

// fetchMsg announces that the target must fetch the container's template first.
type fetchMsg struct {
	Size int64 `json:"size"` // bytes
}

type clockMsg struct {
	Clock int64 `json:"clock"` // the target's, in Unix nanoseconds
}

type passMsg struct {
	Last bool `json:"last"` // the container is frozen; the target does not reply
}

// roundDoneMsg is the body of the msgPassDone that ends a memory round.
type roundDoneMsg struct {
	Staged int64 `json:"staged,omitempty"` // bytes that the restore will not have to copy
}

type finishedMsg struct {
	OOMKills int64 `json:"oom_kills,omitempty"` // in the container since it arrived
}

type checkpointFileMsg struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

type resumedMsg struct {
	Clock  int64           `json:"clock"`         // end of the downtime, in the target's Unix nanoseconds
	Phases []cluster.Phase `json:"phases"`        // of the target
	Boot   boot            `json:"boot,omitzero"` // only if the container was started from disk
}

// boot is the target's part of a restart.
type boot struct {
	Took     time.Duration `json:"took"`
	Finished bool          `json:"finished"` // see cluster.RestartTimes.Booted
}

// reconnectMsg opens a connection that replaces one that broke during post-copy.
type reconnectMsg struct {
	Operation string `json:"operation"`
}
