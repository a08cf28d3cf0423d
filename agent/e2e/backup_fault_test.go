package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// backupSubject is the container "subject" and the backups that were made of it.
type backupSubject struct {
	*kit
	sums map[string]string // of its file, by the ID of the backup
	last string            // ID
}

func (k *kit) newBackupSubject(host string) *backupSubject {
	k.run("subject", "busybox", "--host", host, "--cpus", "1")
	s := &backupSubject{kit: k, sums: map[string]string{}}
	s.change(1)
	s.repeat()
	return s
}

// change replaces the container's file with data that no backup has yet.
func (s *backupSubject) change(mib int) {
	s.inside("subject", fmt.Sprintf("dd if=/dev/urandom of=/file bs=1M count=%d 2>/dev/null", mib))
}

func (s *backupSubject) sum(name string) string { return s.inside(name, "md5sum /file") }

// repeat makes a backup, which must succeed.
func (s *backupSubject) repeat() {
	s.t.Helper()
	s.last = s.backUp("subject")
	s.sums[s.last] = s.sum("subject")
	if status := s.show("subject").Backup; status.ID != s.last || status.Error != "" {
		s.t.Errorf("after backup %s, the container shows %+v", s.last, status)
	}
}

// checkIntact checks that exactly the successful backups are listed, and that all their data is readable.
func (s *backupSubject) checkIntact() {
	s.t.Helper()
	listed := strings.Fields(s.vz("backup", "ls", "-o", "name"))
	if len(listed) != len(s.sums) || slices.ContainsFunc(listed, func(id string) bool { return s.sums[id] == "" }) {
		s.t.Errorf("the backups are %v, want %v", listed, s.sums)
	}
	s.vz("backup", "verify")
	for _, host := range s.lab.Hosts() {
		s.waitFor("the temporary mounts of "+host+" go", recoveryTimeout, func() error {
			if left := s.mounts(host, "/backup"); len(left) > 0 {
				return fmt.Errorf("%v", left)
			}
			return nil
		})
	}
}

// checkRestores restores every backup.
func (s *backupSubject) checkRestores() {
	s.t.Helper()
	for id, want := range s.sums {
		s.vz("backup", "restore", id, "--name", "copy", "--start")
		if got := s.sum("copy"); got != want {
			s.t.Errorf("backup %s restores %s, want %s", id, got, want)
		}
		s.vz("destroy", "-y", "-f", "--now", "copy")
	}
}

// checkFailed checks that a command has reported one error with the words, and that it has left no trace.
func (s *backupSubject) checkFailed(r result, words ...string) {
	s.t.Helper()
	s.t.Logf("the error: %s", r.stderr)
	if r.code == 0 || strings.Count("\n"+r.stderr, "\nvzcluster: ") != 1 {
		s.t.Fatalf("want one error, got %v", r)
	}
	s.checkFailure(r, r.code, words, "the command")
	if c := s.show("subject"); c.State != cluster.Running || c.Operation != "" {
		s.t.Errorf("the container is %s, with the operation %q", c.State, c.Operation)
	}
}

// interrupt runs a backup command, and calls fault while restic is stopped in the middle of its data on a host.
func (s *backupSubject) interrupt(host string, fault func(), args ...string) result {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	cmd := s.command(s.t.Context(), s.entryHost(), append([]string{"backup"}, args...)...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- cmd.Wait() }()
	var restic *os.Process
	for poll := time.Tick(2 * time.Millisecond); restic == nil; restic = s.busyRestic(host) {
		select {
		case err := <-done:
			s.t.Fatalf("the command ended before the fault: %v: %s", err, &stderr)
		case <-poll:
		}
	}
	if err := restic.Signal(syscall.SIGSTOP); err != nil {
		s.t.Fatal(err)
	}
	fault()
	_ = restic.Signal(syscall.SIGCONT) // it may have died with its agent
	select {
	case <-done:
	case <-time.After(5 * time.Minute):
		s.t.Fatal("the command has not ended after the fault")
	}
	return result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String()}
}

// busyRestic returns a restic of a host's agent that has written several MiB, or nil.
func (s *backupSubject) busyRestic(host string) *os.Process {
	agent, _ := s.lab.AgentPID(host)
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", agent))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		for child := range strings.FieldsSeq(string(children)) {
			name, _ := os.ReadFile("/proc/" + child + "/comm")
			counters, _ := os.ReadFile("/proc/" + child + "/io")
			var read, written int64
			if _, _ = fmt.Sscanf(string(counters), "rchar: %d\nwchar: %d", &read,
				&written); string(name) == "restic\n" && written > 4<<20 {
				pid, _ := strconv.Atoi(child)
				p, _ := os.FindProcess(pid)
				return p
			}
		}
	}
	return nil
}

// restartAgent kills a host's agent and waits for the next one.
func (k *kit) restartAgent(host string) {
	k.t.Helper()
	if err := errors.Join(k.lab.Kill(k.t.Context(), host, true), k.lab.Start(k.t.Context(), host)); err != nil {
		k.t.Fatal(err)
	}
}

func TestBackupToFullTargetAndWithWrongPassword(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "bfull", 1)
	onHost := func(script string) {
		t.Helper()
		if out, code := k.on("host1", script); code != 0 {
			t.Fatalf("%s: %s", script, out)
		}
	}
	onHost("mkdir /tmp/nas && mount -t tmpfs -o size=24M nas /tmp/nas")
	password := vzJSON[api.BackupTarget](k, "backup", "target", "add", "nas", "/tmp/nas/repository").Password
	s := k.newBackupSubject("host1")
	first := s.last

	s.change(48)
	s.checkFailed(k.try("backup", "create", "subject"), "nas", "full")
	if out := k.vz("show", "subject"); !strings.Contains(out, "FAILED") || !strings.Contains(out, first[:8]) {
		t.Errorf("show lacks the failure or the last good backup:\n%s", out)
	}
	if out := k.vz("events", "--type", "backup.failed"); !strings.Contains(out, "subject") {
		t.Errorf("there is no event:\n%s", out)
	}
	onHost("cat /dev/zero >/tmp/nas/ballast; true")
	s.checkRestores() // even without space for a lock
	onHost("rm /tmp/nas/ballast && mount -o remount,size=256M /tmp/nas")
	s.checkIntact()
	s.repeat()

	k.vz("backup", "target", "rm", "nas", "-y")
	add := []string{"backup", "target", "add", "nas", "/tmp/nas/repository"}
	s.checkFailed(k.try(add...), "password")
	add = append(add, "--password-file", "-")
	s.checkFailed(k.at("host1", strings.NewReader("not "+password), add...), "password")
	if r := k.at("host1", strings.NewReader(password+"\n"), add...); r.code != 0 ||
		strings.Contains(r.String(), password) {
		t.Fatalf("with the right password: %v", r)
	}
	s.checkIntact()
	k.vz("backup", "rm", first, "-y")
	delete(s.sums, first)
	s.checkIntact()
	s.checkRestores()
	if log, err := os.ReadFile(k.lab.Log("host1")); err != nil ||
		strings.Contains(string(log)+k.vz("events", "-o", "json"), password) {
		t.Errorf("the log or the timeline has the password (%v)", err)
	}

	onHost(`f=$(ls -S /tmp/nas/repository/data/*/* | head -n 1); chmod u+w $f; ` +
		`printf damaged | dd of=$f bs=1 seek=1000 conv=notrunc`)
	s.checkFailed(k.try("backup", "verify"), "damaged", s.last[:8]+" (subject)")
	if list := k.vz("backup", "target", "ls"); !strings.Contains(list, "FOUND") {
		t.Errorf("the list does not show the damage:\n%s", list)
	}
	if r := k.try("backup", "create", "--cluster"); r.code == 0 ||
		!strings.Contains(r.stdout+r.stderr, "found damaged") {
		k.t.Errorf("a backup to the damaged target: %v", r)
	}
	s.checkFailed(k.try("backup", "restore", s.last, "-y"), "damaged")
}

// addSFTPTarget runs an SFTP server in the container "vault", and adds it as a target.
func (k *kit) addSFTPTarget(host string) {
	k.t.Helper()
	dir := k.t.TempDir()
	if out, err := exec.Command("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f",
		dir+"/key").CombinedOutput(); err != nil {
		k.t.Fatalf("ssh-keygen: %v: %s", err, out)
	}
	vault := k.runDebian("vault", "--host", host, "--ssh-key", "root:"+dir+"/key.pub")
	known := address(vault) + " " + k.inside("vault", "cat /etc/ssh/ssh_host_ed25519_key.pub") + "\n"
	if err := os.WriteFile(dir+"/known", []byte(known), 0o600); err != nil {
		k.t.Fatal(err)
	}
	k.vz("backup", "target", "add", "vault", "sftp:root@"+address(vault)+":/srv/backups", "--ssh-key", dir+"/key",
		"--known-hosts", dir+"/known")
}

func TestBackupIsInterrupted(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "bfault", 2)
	k.addSFTPTarget("host1")
	s := k.newBackupSubject("host2")
	const mib = 96 // restic is still reading when it has written its first data

	t.Log("the server loses power")
	s.change(mib)
	r := s.interrupt("host2", func() { k.inside("vault", "sync"); k.vz("stop", "--force", "vault") }, "create",
		"subject")
	s.checkFailed(r, "vault", "cannot be reached")
	k.vz("start", "vault")
	k.waitForSystemd("vault")
	s.repeat()
	s.checkIntact()

	t.Log("the agent is killed during a backup")
	s.change(mib)
	s.checkFailed(s.interrupt("host2", func() { k.restartAgent("host2") }, "create", "subject"), "host2", "try again")
	s.checkIntact()
	s.repeat()

	t.Log("the agent is killed during a restore in place, which then starts over")
	s.change(1)
	changed := s.sum("subject")
	r = s.interrupt("host2", func() {
		if got := s.sum("subject"); got != changed {
			t.Error("the original has changed before the restore is complete")
		}
		k.restartAgent("host2")
	}, "restore", s.last, "-y")
	if got := s.sum("subject"); r.code != 0 || got != s.sums[s.last] {
		t.Fatalf("%v\nthe container has %s, want %s", r, got, s.sums[s.last])
	}

	t.Log("the container migrates, and its backup still shows the instant at which it began")
	s.change(mib)
	before := s.sum("subject")
	r = s.interrupt("host2", func() { s.change(1); k.vz("migrate", "subject", "host1") }, "create", "subject",
		"-o", "name")
	if r.code != 0 {
		t.Fatalf("%v", r)
	}
	s.sums[strings.TrimSpace(r.stdout)] = before
	s.repeat()
	s.checkIntact()
	s.checkRestores()
}

// TestBackupOfBusyDatabase keeps PostgreSQL's tables in the private layer and its write-ahead log in a volume. The
// database recovers only if the backup shows both at one instant.
func TestBackupOfBusyDatabase(t *testing.T) {
	testenv.NeedLong(t)
	dir := sharedDir(t)
	k := ownLab(t, "bdb", 1)
	k.vz("backup", "target", "add", "nas", dir+"/nas")
	k.vz("volume", "create", "wal")
	db := k.run("db", workloads, "--ram", "512M", "--cpus", "1", "--volume", "wal:/wal")
	k.waitForSystemd("db")
	k.inside("db", `set -e; systemctl stop postgresql@15-main; cd /var/lib/postgresql/15/main; mv pg_wal /wal/; ln -s /wal/pg_wal .
		cd /etc/postgresql/15/main; echo "listen_addresses = '*'" >conf.d/load.conf; echo 'host all all 0.0.0.0/0 trust' >>pg_hba.conf
		systemctl start postgresql@15-main
		systemd-run -q -p User=postgres timeout 900 sh -c 'while psql -qc checkpoint; do sleep 0.1; done'
		systemd-run -q timeout 900 sh -c 'n=0; while n=$((n + 1)); do echo $n >>/numbers; echo $n >>/wal/numbers; sleep 0.001; done'`)
	k.waitForPort(db, "5432")
	const attributes = `python3 -c 'import os; ` +
		`print([(a, os.getxattr("/opt/a/b", a)) for a in sorted(os.listxattr("/opt/a/b"))])'`
	want := k.inside("db", `mkdir /opt/a; touch /opt/a/b; ln /opt/a/b /opt/a/c; python3 -c 'import os
os.setxattr("/opt/a/b", "user.note", b"kept")
os.setxattr("/opt/a/b", "security.capability", bytes([1, 0, 0, 2, 0, 32] + 14 * [0]))'; `+attributes)
	client := k.client(shared.load, "postgres", address(db)+":5432", "4")
	acknowledged := map[string]int64{}
	for range 2 { // the second backup is incremental
		client.waitForProgress()
		commits := client.latest().Last
		acknowledged[k.backUp("db")] = commits
	}
	client.stop()

	const identity = "cat /etc/machine-id /etc/ssh/ssh_host_*_key.pub"
	for id, least := range acknowledged {
		k.vz("backup", "restore", id, "--name", "copy", "--start")
		k.waitForPort(k.show("copy"), "5432")
		k.waitFor("the recovery", 2*recoveryTimeout, func() error {
			if r := k.try("exec", "copy", "--", "pg_isready"); r.code != 0 {
				return errors.New(r.String())
			}
			return nil
		})
		var rows, total, highest, inLayer, inVolume int64
		out := k.inside("copy", `cd /; runuser -u postgres -- psql -AtF ' ' -c 'select (select count(*) from ledger), (select sum(total) from account),
			(select sum(n) from (select max(n) n from ledger group by worker) w)' | tr '\n' ' '; echo $(wc -l </numbers) $(wc -l </wal/numbers)`)
		if _, err := fmt.Sscan(out, &rows, &total, &highest, &inLayer, &inVolume); err != nil || rows < least ||
			total != rows || highest != rows {
			t.Errorf("backup %s has %d rows, the total %d and the highest numbers %d, after %d commits (%v)", id, rows,
				total, highest, least, err)
		}
		if inLayer == 0 || inLayer != inVolume && inLayer != inVolume+1 {
			t.Errorf("backup %s has %d numbers in the layer and %d in the volume", id, inLayer, inVolume)
		}
		t.Logf("backup %s: %d rows after %d commits, and %d numbers", id, rows, least, inLayer)
		k.inside("copy",
			"cd /; runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_amcheck --install-missing --heapallindexed "+
				"postgres")
		if k.inside("copy", identity) != k.inside("db", identity) {
			t.Error("the copy has another machine-id or other SSH host keys")
		}
		k.vz("destroy", "-y", "-f", "--now", "copy")
	}

	id, local := k.show("db").Backup.ID, t.TempDir()
	k.inside("db", "rm -r /opt/a")
	k.vz("backup", "restore", id, "--path", "/opt/a", "-y")
	if got := k.inside("db", attributes); got != want {
		t.Errorf("a single file has the attributes %s, want %s", got, want)
	}
	k.vz("backup", "restore", id, "--path", "/opt/a", "--path", "/wal/numbers", "--to", local)
	for _, name := range []string{"a/b", "a/c", "numbers"} {
		if _, err := os.Stat(filepath.Join(local, name)); err != nil {
			t.Error(err)
		}
	}
}
