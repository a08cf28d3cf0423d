package directory

import (
	"strings"
	"testing"
)

func TestNFSRisk(t *testing.T) {
	const mounts = "/dev/vda / ext4 rw 0 0\nnas:/a /mnt/a nfs4 rw,vers=4.2,hard 0 0\n" +
		"nas:/b /mnt/ab nfs4 rw,softerr 0 0\n"
	for _, c := range []struct {
		dir      string
		recovers bool
		want     string
	}{
		{"/mnt/a/vz", true, ""},
		{"/mnt/a", false, "recover_lost_locks"},
		{"/mnt/ab/vz", true, "mount /mnt/ab with the option hard"},
	} {
		if got := nfsRisk(c.dir, mounts, c.recovers); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
