package daemon

import (
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/cilium/ebpf/btf"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/cgroup/sysinfo"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// sysinfoAttacher returns a function that makes sysinfo(2) show containers their own memory. Its first call after a
// boot of the host takes some tenths of a second. If the host has had containers, that call begins at once. It returns
// nil on cgroup v1, where programs find the limit in their own cgroup.
func sysinfoAttacher(cfg config.Config, tree cgroup.Tree, log *slog.Logger) func() {
	if !tree.V2() {
		return nil
	}
	attach := sync.OnceFunc(func() {
		if err := sysinfo.Attach(filepath.Join(cgroup.DefaultRoot, cfg.Runtime.CgroupParent), pinDir(cfg)); err != nil {
			log.Warn("Java and .NET in containers may size their heaps by the host's memory", "error", err)
		}
		go func() {
			_, _ = taskinfo.Open() // the first preflight needs it, and would read the kernel's BTF again
			btf.FlushKernelSpec()
		}()
	})
	if tree.Exists(cfg.Runtime.CgroupParent) && hasRunContainers(cfg) {
		go attach()
	}
	return attach
}

// hasRunContainers reports whether a container has started since the host booted.
func hasRunContainers(cfg config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.RunDir, "runc"))
	return err == nil
}

// sysinfoFailed reports whether the agent has tried to attach the program, without success.
func sysinfoFailed(cfg config.Config) bool {
	tree, err := cgroup.OpenTree("")
	if err != nil || !tree.V2() {
		return false
	}
	_, err = os.ReadDir(pinDir(cfg))
	return err == nil && hasRunContainers(cfg) && !sysinfo.Attached(pinDir(cfg))
}

func pinDir(cfg config.Config) string { return filepath.Join(cfg.RunDir, "bpf") }
