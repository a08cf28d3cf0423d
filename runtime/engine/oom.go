package engine

import (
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
	return oomScores(u.cgroups, id, st.PID).ProtectInit()
}

func oomScores(cgroups runtime.CgroupStats, id, init int) oomscore.Container {
	usage, _ := cgroups.Usage(id) // a container that has just exited has no processes either
	return oomscore.Container{Init: init, RAM: usage.Limit, PIDs: func() ([]int, error) { return cgroups.PIDs(id) }}
}
