package daemon

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

// programInArchive is the path of this program below the directory into which the tar archive is unpacked.
const programInArchive = "bin/vzcluster"

// installArchive does for the tar archive what dpkg and the maintainer scripts do for the package. Plain tar would
// write the programs in place, and the running agent could start one that is incomplete.
func installArchive(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	prefix, ok := strings.CutSuffix(self, "/"+programInArchive)
	if _, err := os.Stat(prefix + "/libexec/vzcluster"); !ok || prefix == "/usr" || err != nil {
		return api.Errorf(api.CodeUsage, "upgrade the package with apt instead",
			"%s was not installed from the tar archive", self)
	}
	staged, err := os.MkdirTemp(prefix, ".vzcluster-")
	if err != nil {
		return api.Errorf(api.CodeFailed, "run the command as root", "failed to unpack the archive: %v", err)
	}
	defer os.RemoveAll(staged)
	version, err := unpack(ctx, c.Args().First(), staged)
	if err != nil {
		return api.Errorf(api.CodeFailed, "nothing was changed", "failed to unpack %s: %v", c.Args().First(), err)
	}
	if err := prepareRestart(ctx, e, c, cl, version.Level); err != nil {
		return err
	}
	if err := moveFiles(staged, prefix); err != nil {
		return api.Errorf(api.CodeFailed, "remove the cause, and run the command again",
			"failed to replace the files in %s: %v", prefix, err)
	}
	ctx = context.WithoutCancel(ctx)
	for _, args := range [][]string{{"daemon-reload"}, {"restart", "vzcluster.service"}} {
		if _, err := output(ctx, "systemctl", args...); err != nil {
			return api.Errorf(api.CodeFailed, "see 'journalctl -u vzcluster' and 'vzcluster doctor'",
				"installed version %s, but failed to restart the agent: %v", version.Version, err)
		}
	}
	e.Progressf("installed version %s in %s, and restarted the agent", version.Version, prefix)
	return nil
}

// unpack extracts an archive durably, and returns the version of its program, which thus is known to run here.
func unpack(ctx context.Context, archive, dir string) (v command.VersionInfo, err error) {
	if _, err := output(ctx, "tar", "-x", "--force-local", "-C", dir, "-f", archive); err != nil {
		return v, err
	}
	out, err := output(ctx, filepath.Join(dir, programInArchive), "version", "-o", "json")
	if err != nil {
		return v, fmt.Errorf("it has no vzcluster that runs on this host: %w", err)
	}
	f, err := os.Open(dir)
	if err != nil {
		return v, err
	}
	defer f.Close()
	if err := unix.Syncfs(int(f.Fd())); err != nil {
		return v, err
	}
	return v, json.Unmarshal(out, &v)
}

// moveFiles renames each file below from to the same path below to.
func moveFiles(from, to string) error {
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(path, from)
		switch {
		case err != nil:
			return err
		case d.IsDir():
			return os.MkdirAll(target, 0o755)
		}
		return os.Rename(path, target)
	})
}

// output runs a program and returns its standard output. An error includes its standard error.
func output(ctx context.Context, program string, args ...string) ([]byte, error) {
	out, err := exec.CommandContext(ctx, program, args...).Output()
	if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
		return nil, fmt.Errorf("%w: %s", err, api.OneLine(string(exit.Stderr)))
	}
	return out, err
}
