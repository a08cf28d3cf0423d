package restic

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// exitWait is how long an interrupted restic may take to remove its lock.
const exitWait = 5 * time.Second

// call is one run of restic.
type call struct {
	args    []string // the subcommand comes first
	dir     string
	out     io.Writer    // receives the standard output, or else
	line    func([]byte) // is called with each line of it, if it is set
	message func([]byte) // is called with each line of the standard error, if it is set
}

// with adds a flag.
func (c call) with(flag string) call {
	c.args = slices.Insert(slices.Clone(c.args), 1, flag)
	return c
}

func (r Repository) runOnce(ctx context.Context, c call) error {
	running, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	var secrets memoryFiles
	defer secrets.close()
	sshLog := secrets.add("") // restic forwards the messages of ssh, but it can exit before it has done so
	cmd, err := r.command(running, c, &secrets, sshLog)
	if err = errors.Join(err, secrets.err); err != nil {
		return err
	}
	w := newWatcher(c.args[0], cmp.Or(r.StallTimeout, DefaultStallTimeout), abort)
	defer w.stop()
	cmd.Stdout = c.out
	badCache := false
	cmd.Stderr = &lines{each: func(line []byte) {
		badCache = badCache || reportsCacheVersion(line)
		w.observe(line)
		if c.message != nil {
			c.message(line)
		}
	}}
	if c.line != nil {
		cmd.Stdout = &lines{each: c.line}
	}
	runtime.LockOSThread() // Pdeathsig is sent when the parent thread ends
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	exit := (*exec.ExitError)(nil)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case running.Err() != nil:
		return r.explain(context.Cause(running))
	case badCache:
		return fmt.Errorf("%w; delete %s", errCacheVersion, r.CacheDir)
	case errors.As(err, &exit):
		log, _ := os.ReadFile(sshLog) // without it, the error has only the words of restic
		return r.explain(w.failure(exit, string(log)))
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s is not installed on this host; install the vzcluster package, which contains restic",
			r.Program)
	}
	return fmt.Errorf("failed to run restic %s: %w", c.args[0], err)
}

func (r Repository) command(ctx context.Context, c call, secrets *memoryFiles, sshLog string) (*exec.Cmd, error) {
	location, err := Location(r.URL)
	if err != nil {
		return nil, err
	}
	temp := filepath.Join(r.CacheDir, "tmp")
	if err := os.MkdirAll(temp, 0o700); err != nil {
		return nil, fmt.Errorf("failed to create the cache of restic: %w", err)
	}
	stallTimeout := cmp.Or(r.StallTimeout, DefaultStallTimeout)
	c = c.with("--cleanup-cache").with("--stuck-request-timeout=" + stallTimeout.String())
	switch scheme, _, _ := strings.Cut(location, ":"); scheme {
	case "s3":
		c = c.with("--option=s3.retries=1") // the retries of its S3 library would hide a failure from the watcher
		if r.CACert != "" {
			c = c.with("--cacert=" + secrets.add(r.CACert))
		}
	case "sftp":
		options := fmt.Sprintf("-oBatchMode=yes -oConnectTimeout=%d -oServerAliveInterval=%[1]d",
			max(1, int(stallTimeout.Seconds())/3))
		options += " -E " + sshLog
		if r.SSHKey != "" {
			options += " -oIdentitiesOnly=yes -oIdentityFile=" + secrets.add(r.SSHKey)
		}
		if r.KnownHosts != "" {
			options += " -oStrictHostKeyChecking=yes -oUpdateHostKeys=no -oUserKnownHostsFile=" +
				secrets.add(r.KnownHosts)
		}
		c = c.with("--option=sftp.args=" + options)
	}
	cmd := exec.CommandContext(ctx, r.Program, c.args...)
	cmd.Dir = cmp.Or(c.dir, "/")
	cmd.Env = append(inherited(), "TZ=UTC", "TMPDIR="+temp, "RESTIC_CACHE_DIR="+r.CacheDir, "RESTIC_PROGRESS_FPS=2",
		"RESTIC_FEATURES=device-id-for-hardlinks", // otherwise another loop device changes the record of every file
		"RESTIC_REPOSITORY="+location, "RESTIC_PASSWORD="+r.Password,
		"AWS_ACCESS_KEY_ID="+r.AccessKey, "AWS_SECRET_ACCESS_KEY="+r.SecretKey, "AWS_DEFAULT_REGION="+r.Region)
	// Without a terminal, restic and ssh cannot ask questions. restic must not write to what the next agent uses.
	cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true, Pdeathsig: unix.SIGKILL}
	cmd.Cancel = func() error {
		cmd.WaitDelay = exitWait // not earlier: it would cut off the output of a finished restic that is read slowly
		return cmd.Process.Signal(unix.SIGINT)
	}
	return cmd, nil
}

// memoryFiles holds files that never reach a disk and end with this process.
type memoryFiles struct {
	open []*os.File
	err  error
}

// add returns the path of a new file. The path names this process, because ssh closes the descriptors that it inherits.
func (m *memoryFiles) add(text string) string {
	fd, err := unix.MemfdCreate("secret", unix.MFD_CLOEXEC)
	if err == nil {
		f := os.NewFile(uintptr(fd), "secret")
		m.open = append(m.open, f)
		_, err = f.WriteString(strings.TrimSpace(text) + "\n") // ssh refuses a key without the final newline
		err = errors.Join(err, f.Chmod(0o600))
	}
	m.err = errors.Join(m.err, err)
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), fd)
}

func (m *memoryFiles) close() {
	for _, f := range m.open {
		f.Close()
	}
}

// inherited returns the variables of this process that restic gets. Others could redirect it to another repository.
func inherited() []string {
	kept := []string{"PATH", "HOME", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR"}
	return slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return !slices.Contains(kept, strings.ToUpper(name))
	})
}

// lines calls a function with each line that is written to it. It cuts lines that are too long.
type lines struct {
	each    func([]byte)
	pending []byte
}

func (l *lines) Write(p []byte) (int, error) {
	const longest = 1 << 20
	for part := range bytes.Lines(p) {
		l.pending = append(l.pending, part[:min(len(part), longest-len(l.pending))]...)
		if bytes.HasSuffix(part, []byte("\n")) {
			l.each(bytes.TrimSpace(l.pending))
			l.pending = l.pending[:0]
		}
	}
	return len(p), nil
}
