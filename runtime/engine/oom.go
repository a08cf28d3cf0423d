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
	u.scores.Lock()
	defer u.scores.Unlock()
	return oomScores(u.cgroups, id, st.PID).ProtectInit()
}

// Victim returns the process of a container that the OOM killer would choose, and init only if there is no other.
func (u *Updater) Victim(id int) (runtime.Victim, error) {
	st, err := u.oci.Status(id)
	if err != nil || !st.Running {
		return runtime.Victim{}, err
	}
	scores := oomScores(u.cgroups, id, st.PID)
	if scores.RAM == 0 {
		host, _ := u.cgroups.HostMemory() // without it, only the sizes count
		scores.RAM = host.Used
	}
	return scores.Victim()
}

func oomScores(cgroups runtime.CgroupStats, id, init int) oomscore.Container {
	usage, _ := cgroups.Usage(id) // a container that has just exited has no processes either
	return oomscore.Container{Init: init, RAM: usage.Limit, PIDs: func() ([]int, error) { return cgroups.PIDs(id) }}
}
