package testenv

import (
	"os/signal"
	"syscall"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/sys/inherited"
)

// Reset makes the tests independent of how they were started, as the agent is. Call it first in TestMain if the tests
// depend on the umask, on resource limits, or on the signals of the programs that they start.
func Reset() {
	if signal.Ignored(syscall.SIGHUP) {
		_, _ = syscall.Setsid() // under nohup, a hangup must not reach those programs
	}
	if err := inherited.Reset(); err != nil {
		panic(err)
	}
}

// NeedOpenFiles skips the test if the hard limit on open files is lower than count. No setup can raise that limit.
func NeedOpenFiles(t testing.TB, count uint64) {
	t.Helper()
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) == nil && limit.Max < count {
		t.Skipf("needs a hard limit of %d open files", count)
	}
}
