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
