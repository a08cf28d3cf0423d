package engine

import (
	"fmt"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/oomscore"
)

// ProtectInit makes the OOM killer choose all other processes of a container before its init. Call it periodically,
// because new processes can inherit the score of init.
func (u *Updater) ProtectInit(id int) error {
	st, err := u.oci.Status(id)
	if err != nil || !st.Running {
		return err
	}
	u.scores.Lock()
	defer u.scores.Unlock()
	return oomScores(u.cgroups, id, st.PID).ProtectInit()
}

// SetOOMLevel makes the OOM killer choose the processes of a running container before those of lower levels.
func (u *Updater) SetOOMLevel(id, level int) error {
	st, err := u.oci.Status(id)
	if err != nil {
		return err
	}
	if !st.Running {
		return fmt.Errorf("container %d: %w", id, runtime.ErrNotRunning)
	}
	u.scores.Lock()
	defer u.scores.Unlock()
	scores := oomscore.Container{Init: st.PID, PIDs: func() ([]int, error) { return u.cgroups.PIDs(id) }}
	return scores.SetLevel(level)
}

// KillFirst kills the process of a container that the OOM killer would choose, but never its init. It returns the name
// of the process, or "" if there is none.
func (u *Updater) KillFirst(id int) (name string, err error) {
	st, err := u.oci.Status(id)
	if err != nil || !st.Running {
		return "", err
	}
	return oomScores(u.cgroups, id, st.PID).KillFirst()
}

func oomScores(cgroups runtime.CgroupStats, id, init int) oomscore.Container {
	usage, _ := cgroups.Usage(id) // a container that has just exited has no processes either
	return oomscore.Container{Init: init, RAM: usage.Limit, PIDs: func() ([]int, error) { return cgroups.PIDs(id) }}
}
