// Package identitytest checks that the files of a running container keep their device and inode numbers, with a real
// SQLite that has databases open in both journal modes, in the root and in a volume.
//
// The one rule for callers: the container is a busybox with a volume on /data, and Start runs before Check.
package identitytest

import (
	"bytes"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// Exec runs a shell script in the container and returns its trimmed output. It ends the test if the script fails.
type Exec func(stdin io.Reader, script string) string

// Subject is a container with open databases.
type Subject struct {
	t       *testing.T
	exec    Exec
	numbers string
	rows    int // in each database
	asked   int
}

// databases maps the files to their journal modes.
func databases() [][2]string {
	return [][2]string{
		{"/root/wal.db", "wal"},
		{"/root/journal.db", "delete"},
		{"/data/wal.db", "wal"},
		{"/data/journal.db", "delete"},
	}
}

// Numbers is a script that lists the numbers of template files, copied-up files, new files and the files of a volume.
// The format is that of stat -c.
func Numbers(format string) string {
	return `find /bin /etc /root /data ! -name '*-wal' ! -name '*-shm' ! -name '*-journal' | sort | xargs stat -c ` +
		`'%n ` + format + `'`
}

// Start copies this machine's sqlite3 into the container and has one process open all databases.
func Start(t *testing.T, run Exec) *Subject {
	t.Helper()
	archive, err := exec.Command("sh", "-c",
		`p=$(command -v sqlite3) && tar -chf - "$p" $(ldd "$p" | grep -o '/[^ ]*') 2>/dev/null`).Output()
	if err != nil {
		testenv.Missing(t, fmt.Errorf("needs sqlite3; run `make machines`: %w", err))
	}
	s := &Subject{t: t, exec: run}
	run(bytes.NewReader(archive), `mkdir /sqlite && tar -xf - -C /sqlite && cp -a /sqlite/lib* / && mkfifo /run/sql && echo >> /etc/group
		setsid /sqlite/usr/bin/sqlite3 0<>/run/sql >>/run/answers 2>&1 &`)
	for i, db := range databases() {
		s.ask(fmt.Sprintf(".connection %d\n.open %s\npragma journal_mode=%s; create table t(x);", i, db[0], db[1]))
	}
	s.numbers = run(nil, Numbers("%d %i"))
	return s
}

// ask sends commands to the running sqlite3 and returns its output.
func (s *Subject) ask(commands string) string {
	s.t.Helper()
	s.asked++
	end := fmt.Sprint("end-", s.asked)
	out := s.exec(strings.NewReader(commands+"\n.print "+end+"\n"),
		`[ -p /run/sql ] || { echo 'the container was restarted' >&2; exit 1; }
		: > /run/answers; cat > /run/sql; until grep -qx `+end+` /run/answers; do sleep 0.05; done; cat /run/answers`)
	return strings.TrimSpace(strings.TrimSuffix(out, end))
}

// Check compares the numbers with those at the start. For each database, the process then opens and closes a second
// connection, and commits through the first one. Another process must see every commit.
func (s *Subject) Check(after string) {
	s.t.Helper()
	if now := s.exec(nil, Numbers("%d %i")); now != s.numbers {
		changed := slices.DeleteFunc(strings.Split(now, "\n"),
			func(line string) bool { return strings.Contains(s.numbers+"\n", line+"\n") })
		s.t.Errorf("after %s these files have other numbers: %.500s", after, strings.Join(changed, ", "))
	}
	s.rows += 10
	var commands, count, want string
	for i, db := range databases() {
		// The shell's .open would read the file itself and close it, which releases the process's locks.
		commands += fmt.Sprintf(
			".connection 4\nattach '%s' as db; select x from t where 0; detach db;\n.connection %d\n", db[0], i,
		)
		commands += strings.Repeat("insert into t values(1);\n", 10)
		count += "/sqlite/usr/bin/sqlite3 " + db[0] + " 'select count(*) from t' 2>&1; "
		want += fmt.Sprintln(s.rows)
	}
	if said := s.ask(commands); said != "" {
		s.t.Errorf("after %s SQLite says: %s", after, said)
	}
	if got := s.exec(nil, count+"true"); got != strings.TrimSpace(want) {
		s.t.Errorf("after %s %d commits were acknowledged in each database, and they have %q", after, s.rows, got)
	}
}
