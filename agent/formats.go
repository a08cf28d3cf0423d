package agent

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/cluster/raftstore"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
)

// CheckFormats returns formatversion.ErrNewer if a host has data that only a later version can use, and another error
// if the version of one of its directories is unknown. It writes nothing. Call it before anything else uses these
// directories. It leaves checkpoints to their restore, because one of them must not stop the other containers.
func CheckFormats(cfg config.Config) error {
	// The containers may be on a file system of their own, which a newer host may have used.
	if err := cmp.Or(formatversion.DataDir.CheckDir(cfg.DataDir), formatversion.DataDir.CheckDir(cfg.ContainersDir()),
		formatversion.RunDir.CheckDir(cfg.RunDir)); err != nil {
		return err
	}
	standbys := filepath.Join(cfg.ContainersDir(), runtime.Standbys)
	copies, _ := os.ReadDir(standbys) // the keeper of the copies handles damage
	for _, c := range copies {
		err := formatversion.Standby.CheckDir(filepath.Join(standbys, c.Name()))
		if errors.Is(err, formatversion.ErrNewer) {
			return err
		}
	}
	return raftstore.CheckFormat(filepath.Join(cfg.DataDir, raftDir))
}

// recordFormats gives a version to the directories that have none. It must always be formatversion.First, because a
// start alone must not prevent going back. That is also what a missing version means, so a full disk does not stop the
// agent.
func (a *Agent) recordFormats() {
	if err := errors.Join(formatversion.DataDir.Raise(a.cfg.DataDir, formatversion.First),
		formatversion.RunDir.Raise(a.cfg.RunDir, formatversion.First)); err != nil {
		a.log.Warn("failed to record the format version of a directory", "error", err)
	}
}
