package daemon

import (
	"context"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/runtime/disk/storage"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// dataMount remembers the mount point that holds the data directory. Without that record, a disk that is not mounted
// yet would look like a new installation.
type dataMount struct {
	cfg    config.Config
	record string // a file beside the configuration; it is absent if the directory is on the root file system
}

func newDataMount(cfg config.Config, configFile string) dataMount {
	return dataMount{cfg, filepath.Join(filepath.Dir(configFile), "data-mount")}
}

// remember records where the data directory is now.
func (d dataMount) remember() error {
	dir, err := hostpath.MountPointOf(storage.NearestExisting(d.cfg.DataDir))
	if err != nil {
		return err
	}
	if dir == "/" {
		return os.RemoveAll(d.record)
	}
	if dir == d.recorded() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(d.record), 0o755); err != nil {
		return err
	}
	return atomicfile.WriteFile(d.record, []byte(d.cfg.DataDir+"\n"+dir+"\n"), 0o644)
}

// recorded returns the mount point, or "" if there is no record for the configured directory.
func (d dataMount) recorded() string {
	text, _ := os.ReadFile(d.record) // without it, nothing is known to be missing
	dataDir, mountPoint, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
	if dataDir != d.cfg.DataDir {
		return ""
	}
	return mountPoint
}

// check returns an error while the disk is missing. Data that was moved to another disk is not missing.
func (d dataMount) check() error {
	mountPoint := d.recorded()
	if mountPoint == "" || hostpath.IsMounted(mountPoint) || agent.IsMember(d.cfg) {
		return nil
	}
	return api.Errorf(api.CodeRefused,
		"mount it, and the agent continues; if that disk is lost, delete "+d.record+" to begin with an empty directory",
		"the agent waits for its data directory %s: nothing is mounted on %s", d.cfg.DataDir, mountPoint)
}

// await returns when the disk is there. Meanwhile it answers every request with the reason.
func (d dataMount) await(ctx context.Context, n *notifier) error {
	missing := d.check()
	if missing == nil {
		return nil
	}
	n.log.Error("the data directory is not mounted", "error", missing)
	if server, err := refuseRequests(d.cfg.RunDir, missing); err != nil {
		n.log.Warn("failed to open the local socket", "error", err)
	} else {
		defer server.Close()
	}
	n.send("READY=1\nSTATUS=" + missing.Error()) // the boot must not wait too
	defer n.send("STATUS=")
	for d.check() != nil {
		if err := wait.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return nil
}

// refuseRequests serves the agent's socket with one error.
func refuseRequests(runDir string, reason error) (*http.Server, error) {
	socket := filepath.Join(runDir, "agent.sock")
	if err := os.MkdirAll(runDir, 0o755); err != nil {
		return nil, err
	}
	_ = os.Remove(socket) // Listen reports one that stays
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	refuse := func(w http.ResponseWriter, _ *http.Request) { rpc.Respond(w, nil, reason) }
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(refuse)}
	go func() { _ = server.Serve(listener) }() // it ends with Close
	return server, nil
}
