package notify

import (
	"cmp"

	"golang.org/x/sys/unix"
)

// Space is the usage of a file system in bytes.
type Space struct {
	Used      int64 `json:"used"`
	Available int64 `json:"available"`
}

func (s Space) percent() int64 { return 100 * s.Used / cmp.Or(s.Used+s.Available, 1) }

// DiskUsage is what a host tells the leader about its disks.
type DiskUsage struct {
	Host       Space         `json:"host"`
	Containers map[int]Space `json:"containers,omitempty"` // the private layers of those that run, by CTID
}

// Fullest returns the fullest of the file systems that hold the directories. It skips those that do not exist.
func Fullest(dirs ...string) (fullest Space) {
	for _, dir := range dirs {
		var st unix.Statfs_t
		if unix.Statfs(dir, &st) != nil {
			continue
		}
		s := Space{Used: int64(st.Blocks-st.Bfree) * int64(st.Bsize), Available: int64(st.Bavail) * int64(st.Bsize)}
		if s.percent() >= fullest.percent() {
			fullest = s
		}
	}
	return fullest
}
