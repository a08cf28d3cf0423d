package preflight

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestStartTimesWarnOncePerProgramAndDoNotBlock(t *testing.T) {
	scan := runtime.Scan{Processes: []runtime.Process{
		{PID: 6, Name: "cron"},
		{PID: 7, Name: "celery", Unit: "jobs.service", StartTimeLibrary: "psutil"},
		{PID: 8, Name: "celery", Unit: "jobs.service", StartTimeLibrary: "psutil"},
	}}
	got := Warnings(scan)
	if len(got) != 1 || !strings.HasPrefix(got[0], "process 7 celery (jobs.service): it uses psutil") {
		t.Errorf("the warnings are %q", got)
	}
	if blockers := Check(scan); len(blockers) > 0 {
		t.Errorf("the blockers are %v", blockers)
	}
}

func TestSharedUDPPortWarnsAndDoesNotBlock(t *testing.T) {
	scan := runtime.Scan{Processes: []runtime.Process{{PID: 7, Name: "nginx", SharedUDPPort: 443}}}
	got := Warnings(scan)
	if len(got) != 1 || !strings.Contains(got[0], "nginx: it uses several sockets on UDP port 443") {
		t.Errorf("the warnings are %q", got)
	}
	if blockers := Check(scan); len(blockers) > 0 {
		t.Errorf("the blockers are %v", blockers)
	}
}

func TestChangedIdentityInTmpfsIsRefusedOrReported(t *testing.T) {
	const high = runtime.MaxTmpfsInode + 1
	scan := runtime.Scan{Renumbered: []string{"/dev/shm"}, Processes: []runtime.Process{{
		PID: 7, Name: "tail", TmpfsFiles: []runtime.TmpfsFile{
			{Path: "/run/kept", Mount: "/run", Inode: high - 1},
			{Path: "/dev/shm/refused", Mount: "/dev/shm", Inode: high},
			{Path: "/tmp/reported", Mount: "/tmp", Inode: high},
		},
	}}}
	if got := Check(scan); len(got) != 1 || !strings.Contains(got[0].What, "/dev/shm/refused") {
		t.Errorf("the blockers are %v", got)
	}
	got := Warnings(scan)
	if len(got) != 2 || !strings.Contains(got[0], "in /dev/shm") || !strings.Contains(got[1], "/tmp/reported") {
		t.Errorf("the warnings are %q", got)
	}
}
