package directory

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

const recoverLocks = "/sys/module/nfs/parameters/recover_lost_locks"

// NFSRisk returns why an outage of the NFS server of a directory would fail writes instead of delaying them, with the
// remedy. It returns "" if there is no such risk, or if the directory is not on NFS.
func NFSRisk(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil || st.Type != unix.NFS_SUPER_MAGIC {
		return ""
	}
	mounts, _ := os.ReadFile("/proc/self/mounts") // without it, only the parameter is checked
	recovers, _ := os.ReadFile(recoverLocks)
	return nfsRisk(dir, string(mounts), strings.TrimSpace(string(recovers)) != "N")
}

func nfsRisk(dir, mounts string, recoversLocks bool) string {
	var point, options string
	for line := range strings.Lines(mounts) {
		f := strings.Fields(line)
		isAbove := len(f) > 3 && strings.HasPrefix(dir+"/", strings.TrimSuffix(f[1], "/")+"/")
		if isAbove && len(f[1]) >= len(point) {
			point = f[1]
			options = f[3]
		}
	}
	switch {
	case strings.Contains(options, ",soft"):
		return "an outage of the NFS server fails writes; mount " + point + " with the option hard"
	case !recoversLocks:
		return "a long outage of the NFS server fails writes; run 'echo 1 > " + recoverLocks +
			"', and set that option of the module nfs in /etc/modprobe.d"
	}
	return ""
}
