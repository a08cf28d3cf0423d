package engine

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/engine/supervisor"
)

// prepareApplication installs the supervisor and keeps the log of earlier runs, which may explain a restart.
func prepareApplication(root *os.Root, owner int) error {
	kept := lastOutput(root)
	f, err := createLog(root, owner)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Chmod(supervisor.Writable); err != nil {
		return err
	}
	if err := supervisor.Install(root, owner); err != nil {
		return err
	}
	_, _ = f.Write(kept) // a full disk must not prevent the start
	return nil
}

// lastOutput returns the part of the log that is not freed, or nil.
func lastOutput(root *os.Root) []byte {
	st, err := root.Lstat(bootLog)
	if err != nil || !st.Mode().IsRegular() {
		return nil
	}
	f, err := root.Open(bootLog)
	if err != nil {
		return nil
	}
	defer f.Close()
	kept, _ := io.ReadAll(io.NewSectionReader(f, max(0, st.Size()-runtime.MaxBootLog), runtime.MaxBootLog))
	return kept
}

// executeTimeout bounds the wait for the supervisor's report. The application can overwrite that report.
const executeTimeout = 10 * time.Second

// awaitApplication waits until the supervisor has executed the application. It returns a runtime.StartError if that
// failed.
func awaitApplication(ctx context.Context, oci runtime.OCI, disks Disks, s runtime.Spec) error {
	f, err := openLayerFile(disks, s.ID, supervisor.StatusFile)
	if err != nil {
		return nil // the application runs and has removed it
	}
	defer f.Close()
	for end := time.Now().Add(executeTimeout); time.Now().Before(end) &&
		ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
		st, err := oci.Status(s.ID) // first, so that a last report is not missed
		switch report := supervisor.ReadStatus(f); {
		case report.Failure != 0:
			_, why := session.ExecFailure(s.Application.Args[0], report.Failure)
			return runtime.StartError(
				fmt.Sprintf("%s; change it with 'vzcluster set %s [--entrypoint PROGRAM] -- COMMAND'", why, s.Name),
			)
		case report.Started || err != nil || !st.Running:
			return err
		}
	}
	return ctx.Err()
}
