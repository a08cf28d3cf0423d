package restic

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/runtime/testenv"
	"github.com/vzcluster/vzcluster/runtime/testenv/mounttest"
)

// agentVariable makes the test binary an agent that backs up a directory into a repository: "DIR:URL".
const agentVariable = "VZCLUSTER_TEST_AGENT"

func TestMain(m *testing.M) {
	if dir, url, ok := strings.Cut(os.Getenv(agentVariable), ":"); ok {
		_, err := repository(url, filepath.Join(dir, "cache")).Backup(context.Background(),
			Source{Dir: dir, Paths: []string{"files"}}, nil)
		panic(err) // the test kills it first
	}
	os.Exit(mounttest.Run(m.Run))
}

var must = testenv.Must

func repository(url, cache string) Repository {
	return Repository{Program: config.FindProgram("restic"), CacheDir: cache, URL: url, Password: "a-test-password"}
}

func newRepository(t *testing.T, url string) Repository {
	testenv.NeedRoot(t)
	r := repository(url, t.TempDir())
	testenv.NeedPrograms(t, r.Program)
	return r
}

func (r Repository) mustInit(t *testing.T) Repository {
	t.Helper()
	_, err := r.Init(t.Context())
	must(t, err)
	return r
}

// source returns a directory with one file of random bytes.
func source(t *testing.T, size int) Source {
	s := Source{
		Dir: t.TempDir(), Paths: []string{"files"}, Files: 1, Time: time.Now(), Host: "host1", Tags: []string{"test"},
	}
	data := make([]byte, size)
	rand.Read(data)
	must(t, errors.Join(os.Mkdir(filepath.Join(s.Dir, "files"), 0o755),
		os.WriteFile(filepath.Join(s.Dir, "files/data"), data, 0o644)))
	return s
}

func (r Repository) mustBackUp(t *testing.T, s Source) Snapshot {
	t.Helper()
	snapshot, err := r.Backup(t.Context(), s, nil)
	must(t, err)
	return snapshot
}

func (r Repository) mustRestore(t *testing.T, id string, s Source) {
	t.Helper()
	dir := t.TempDir()
	must(t, r.Restore(t.Context(), id, dir, Selection{Trees: []string{"files"}}, nil))
	want, err := os.ReadFile(filepath.Join(s.Dir, "files/data"))
	must(t, err)
	if got, err := os.ReadFile(filepath.Join(dir, "files/data")); !bytes.Equal(got, want) {
		t.Errorf("the restored file differs: %v", err)
	}
}

// expect checks the cause of an error, and that it is one line with a next step and without secrets.
func (r Repository) expect(t *testing.T, err, cause error) {
	t.Helper()
	if !errors.Is(err, cause) {
		t.Fatalf("got %v, want %v", err, cause)
	}
	text := err.Error()
	if t.Log(text); strings.Contains(text, "\n") || strings.Contains(text, r.Password) ||
		!strings.HasSuffix(text, remedies[cause]) {
		t.Errorf("the error is %q", text)
	}
}

func TestLocation(t *testing.T) {
	for url, valid := range map[string]bool{
		"/mnt/nas": true, "file:///mnt/nas": true, "sftp:me@nas:/backups": true, "sftp://me@nas:22//backups": true,
		"s3:https://s3.test/bucket": true,
		"relative":                  false, "rclone:remote:": false, "sftp:-x:/dir": false, "sftp:me@-x:/dir": false,
		"sftp://me:secret@nas/dir": false,
	} {
		if _, err := Location(url); (err == nil) != valid {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func TestFullTarget(t *testing.T) {
	t.Parallel()
	r := newRepository(t, t.TempDir())
	must(t, unix.Mount("tmpfs", r.URL, "tmpfs", 0, "size=3m"))
	defer unix.Unmount(r.URL, unix.MNT_DETACH)
	small, large := source(t, 1<<20), source(t, 4<<20)
	first := r.mustInit(t).mustBackUp(t, small)
	_, err := r.Backup(t.Context(), large, nil)
	r.expect(t, err, ErrFull)

	_ = os.WriteFile(filepath.Join(r.URL, "filler"), make([]byte, 3<<20), 0o600) // leaves no space for a lock
	r.mustRestore(t, first.ID, small)
	must(t, unix.Mount("", r.URL, "", unix.MS_REMOUNT, "size=16m"))
	r.mustBackUp(t, large)
}

func TestWrongPasswordAndDamage(t *testing.T) {
	t.Parallel()
	r := newRepository(t, t.TempDir())
	_, err := r.ID(t.Context())
	r.expect(t, err, ErrNoRepository)
	s := source(t, 1<<20)
	snapshot := r.mustInit(t).mustBackUp(t, s)
	wrong := r
	wrong.Password = "another-password"
	_, err = wrong.Backup(t.Context(), s, nil)
	wrong.expect(t, err, ErrPassword)

	if !testenv.Long() {
		return
	}
	must(t, r.Verify(t.Context(), true))
	packs, _ := filepath.Glob(filepath.Join(r.URL, "data/*/*"))
	for _, name := range packs {
		if data, _ := os.ReadFile(name); len(data) > 1<<19 {
			data[1000] ^= 1
			must(t, os.WriteFile(name, data, 0o600))
		}
	}
	must(t, r.Verify(t.Context(), false))
	r.expect(t, r.Verify(t.Context(), true), ErrDamaged)
	r.expect(t, r.Restore(t.Context(), snapshot.ID, t.TempDir(), Selection{}, nil), ErrDamaged)
	for _, name := range packs {
		must(t, os.Remove(name))
	}
	r.expect(t, r.Verify(t.Context(), false), ErrDamaged)
	r.expect(t, r.Restore(t.Context(), snapshot.ID, t.TempDir(), Selection{}, nil), ErrDamaged)
}

func TestVerifyNamesTheAffectedSnapshots(t *testing.T) {
	testenv.NeedLong(t)
	t.Parallel()
	flip := func(name string) error {
		data, err := os.ReadFile(name)
		data[100] ^= 1
		return errors.Join(err, os.WriteFile(name, data, 0o600))
	}
	isData := func(name string, size int64) bool { return size > 1<<19 }
	for name, c := range map[string]struct {
		selects func(name string, size int64) bool
		damage  func(name string) error
		traced  bool
	}{
		"changed contents":   {isData, flip, true},
		"missing contents":   {isData, os.Remove, true},
		"truncated contents": {isData, func(name string) error { return os.Truncate(name, 1000) }, false},
		"changed directories": {
			func(name string, size int64) bool { return strings.Contains(name, "/data/") && size < 1<<19 }, flip, true,
		},
		"missing index": {
			func(name string, _ int64) bool { return strings.Contains(name, "/index/") }, os.Remove, true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRepository(t, t.TempDir()).mustInit(t)
			files := func() []string {
				packs, _ := filepath.Glob(filepath.Join(r.URL, "data/*/*"))
				indexes, _ := filepath.Glob(filepath.Join(r.URL, "index/*"))
				return append(packs, indexes...)
			}
			r.mustBackUp(t, source(t, 1<<20))
			intact := files()
			want := []string{r.mustBackUp(t, source(t, 1<<20)).ID[:8]}
			for _, file := range files() {
				if info, err := os.Stat(file); err == nil && !slices.Contains(intact, file) &&
					c.selects(file, info.Size()) {
					must(t, c.damage(file))
				}
			}
			if !c.traced {
				want = nil
			}
			err := r.Verify(t.Context(), true)
			if damage, ok := errors.AsType[*DamageError](err); !ok {
				t.Errorf("got %v", err)
			} else if !slices.Equal(damage.Snapshots, want) || damage.Partial == c.traced {
				t.Errorf("got %v (partial: %v) for %v, want %v", damage.Snapshots, damage.Partial, err, want)
			}
		})
	}
}

func TestIncompleteSnapshotIsNoBackup(t *testing.T) {
	t.Parallel()
	r, s := newRepository(t, t.TempDir()).mustInit(t), source(t, 100)
	s.Paths, s.Files = append(s.Paths, "missing"), 2
	_, err := r.Backup(t.Context(), s, nil)
	r.expect(t, err, ErrIncomplete)

	// This is what remains if the agent dies before it has deleted such a snapshot.
	err = r.run(t.Context(), call{dir: s.Dir, args: []string{"backup", "--tag=test,files=2", "files", "missing"}})
	r.expect(t, err, ErrIncomplete)
	all, err := r.Snapshots(t.Context(), "test")
	if err != nil || len(all) != 1 || all[0].Complete {
		t.Errorf("the snapshots are %+v, %v; want an incomplete one", all, err)
	}
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("timed out waiting until", what)
		}
	}
}

func TestKilledAgent(t *testing.T) {
	t.Parallel()
	testenv.NeedLong(t)
	r, s := newRepository(t, t.TempDir()).mustInit(t), source(t, 100)
	first, endless := r.mustBackUp(t, s), source(t, 0)
	must(t, os.Truncate(filepath.Join(endless.Dir, "files/data"), 1<<40))
	agent := exec.Command("/proc/self/exe")
	agent.Env = append(os.Environ(), agentVariable+"="+endless.Dir+":"+r.URL)
	must(t, agent.Start())
	defer agent.Process.Kill()
	var lock struct{ PID int }
	eventually(t, "restic has a lock", func() bool {
		var id bytes.Buffer
		must(t, r.run(t.Context(), call{args: []string{"list", "locks", "--no-lock"}, out: &id}))
		return id.Len() > 0 && r.decode(t.Context(), &lock, "cat", "lock", "--no-lock",
			strings.TrimSpace(id.String())) == nil
	})
	r.LockWait = time.Millisecond
	r.expect(t, r.Prune(t.Context()), ErrLocked)

	must(t, agent.Process.Kill())
	_ = agent.Wait()
	eventually(t, "restic has died", func() bool { return unix.Kill(lock.PID, 0) != nil })
	must(t, r.Prune(t.Context()))
	r.mustRestore(t, first.ID, s)
}

// link forwards TCP connections until it is cut.
type link struct {
	net.Listener
	mu     sync.Mutex
	budget int  // bytes that it still forwards to the server; negative: any number
	silent bool // after that, it drops them instead of closing the connection
}

func newLink(t *testing.T, server string) *link {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	l := &link{Listener: listener, budget: -1}
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go l.forward(in, server)
		}
	}()
	return l
}

func (l *link) cutAfter(bytes int, silent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.budget, l.silent = bytes, silent
}

func (l *link) forward(in net.Conn, server string) {
	defer in.Close()
	out, err := net.Dial("tcp", server)
	if err != nil {
		return
	}
	defer out.Close()
	go func() { _, _ = io.Copy(in, out); in.Close() }()
	for buffer := make([]byte, 32<<10); ; {
		n, err := in.Read(buffer)
		l.mu.Lock()
		if l.budget > 0 {
			l.budget = max(l.budget-n, 0)
		}
		cut, silent := l.budget == 0, l.silent
		l.mu.Unlock()
		if !cut && err == nil {
			_, err = out.Write(buffer[:n])
		}
		if err != nil || cut && !silent {
			return
		}
	}
}

// freePort returns a port below the range that the kernel assigns to connections.
func freePort(t *testing.T) int {
	for port := 12000 + os.Getpid()%500*32; ; port++ {
		if _, taken := givenPorts.LoadOrStore(port, true); taken {
			continue
		}
		if l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
			must(t, l.Close())
			return port
		}
	}
}

var givenPorts sync.Map

// serve runs a server until the test ends, and returns its address once it accepts connections.
func serve(t *testing.T, port int, cmd *exec.Cmd) string {
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = &log, &log, &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second
	must(t, cmd.Start())
	t.Cleanup(func() {
		_ = unix.Kill(-cmd.Process.Pid, unix.SIGKILL)
		if _ = cmd.Wait(); t.Failed() {
			t.Logf("%s:\n%s", cmd.Path, log.Bytes()[max(0, log.Len()-2000):])
		}
	})
	address := fmt.Sprint("127.0.0.1:", port)
	eventually(t, cmd.Path+" listens", func() bool {
		c, err := net.Dial("tcp", address)
		return err == nil && c.Close() == nil
	})
	return address
}

// loseConnection cuts a backup off, and checks that a repeat succeeds and that the earlier backup is intact.
func (r Repository) loseConnection(t *testing.T, l *link) {
	small, large := source(t, 1<<20), source(t, 6<<20)
	first := r.mustBackUp(t, small)
	impatient := r
	impatient.StallTimeout = 3 * time.Second
	for _, silent := range []bool{false, true} {
		if silent && !testenv.Long() {
			continue
		}
		l.cutAfter(1<<20, silent)
		_, err := impatient.Backup(t.Context(), large, nil)
		r.expect(t, err, ErrUnreachable)
		l.cutAfter(-1, false)
	}
	r.mustRestore(t, first.ID, small)
	second := r.mustBackUp(t, large)

	if !testenv.Long() {
		return
	}
	l.cutAfter(0, true)
	_, err := impatient.ID(t.Context())
	r.expect(t, err, ErrUnreachable)
	l.cutAfter(-1, false)
	must(t, errors.Join(r.Forget(t.Context(), first.ID), r.Prune(t.Context()), r.Verify(t.Context(), true)))
	r.mustRestore(t, second.ID, large)
	must(t, l.Close())
	_, err = impatient.ID(t.Context())
	r.expect(t, err, ErrUnreachable)
}

func TestS3(t *testing.T) {
	t.Parallel()
	r := newRepository(t, "")
	r.AccessKey, r.SecretKey = "test-access-key", "test-secret-key"
	port := freePort(t)
	server := exec.Command(testenv.NeedTool(t, "s3server"), fmt.Sprint("127.0.0.1:", port), r.AccessKey, r.SecretKey)
	l := newLink(t, serve(t, port, server))
	r.URL = fmt.Sprintf("s3:http://%s/backups/cluster", l.Addr())
	_, err := r.ID(t.Context())
	r.expect(t, err, ErrNoRepository)
	wrong := r.mustInit(t)
	wrong.SecretKey = "another-secret-key"
	_, err = wrong.ID(t.Context())
	r.expect(t, err, ErrDenied)
	r.loseConnection(t, l)
}

func TestSFTP(t *testing.T) {
	t.Parallel()
	testenv.NeedLong(t)
	r, dir := newRepository(t, ""), t.TempDir()
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return string(text)
	}
	for _, key := range []string{"host", "user"} {
		must(t, exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", filepath.Join(dir, key)).Run())
	}
	port := freePort(t)
	// sshd needs a user and an empty directory, which it gets in a mount namespace of its own.
	const prepare = `printf 'root::0:0::/:/bin/sh\nsshd:*:1:1::/:/bin/false\n' >passwd; mount --bind passwd /etc/passwd
		mount -t tmpfs -o mode=755 tmpfs /run; mkdir /run/sshd; exec "$@"`
	sshd := exec.Command("unshare", "-m", "sh", "-ec", prepare, "sh", testenv.NeedTool(t, "sshd"),
		"-De", "-f", "/dev/null", "-h", filepath.Join(dir, "host"), fmt.Sprint("-oListenAddress=127.0.0.1:", port),
		"-oAuthorizedKeysFile="+filepath.Join(dir, "user.pub"), "-oStrictModes=no", "-oPidFile=none",
		"-oSubsystem=sftp internal-sftp")
	// Newer versions have these helpers, and older ones would reject the options.
	for option, name := range map[string]string{"SshdSessionPath": "sshd-session", "SshdAuthPath": "sshd-auth"} {
		if path, err := exec.LookPath(testenv.Path("out/tools/" + name)); err == nil {
			sshd.Args = append(sshd.Args, "-o"+option+"="+path)
		}
	}
	sshd.Dir = dir
	l := newLink(t, serve(t, port, sshd))
	r.URL, r.SSHKey = fmt.Sprintf("sftp://root@%s/%s/repository", l.Addr(), dir), read("user")
	host := fmt.Sprintf("[127.0.0.1]:%d ", l.Addr().(*net.TCPAddr).Port)
	r.KnownHosts = host + read("user.pub")
	_, err := r.ID(t.Context())
	r.expect(t, err, ErrDenied)
	r.KnownHosts = host + read("host.pub")
	r.mustInit(t).loseConnection(t, l)
}
