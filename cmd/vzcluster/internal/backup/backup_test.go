package backup

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func saved() api.Backup {
	return api.Backup{
		ID: "3fa81c02aa", Target: "nas", Kind: cluster.BackupOfContainer, Project: "default", Name: "web", Current: 101,
	}
}

func done(kind cluster.OperationKind, job cluster.BackupJob) api.Operation {
	return api.Operation{Operation: cluster.Operation{
		ID: "op1", Kind: kind, Status: cluster.OpDone, Container: 101, From: "host1", Backup: &job,
	}}
}

func posted(f *clitest.Agent) string {
	if i := slices.IndexFunc(f.Requests, func(r string) bool { return !strings.HasPrefix(r, "GET") }); i >= 0 {
		return f.Requests[i]
	}
	return ""
}

func TestPasswordIsShownOnceInEveryFormat(t *testing.T) {
	f := clitest.NewAgent(t,
		map[api.Route]any{api.RouteBackupTargetAdd: api.BackupTarget{Name: "nas", New: true, Password: "generated"}},
		Commands)
	for _, format := range []string{"table", "json", "yaml", "name"} {
		r := f.Run("backup", "target", "add", "nas", "/mnt/nas/", "-o", format)
		if r.Code != 0 || strings.Count(r.Stdout+r.Stderr, "generated") != 1 ||
			!strings.Contains(r.Stderr, "outside the cluster") {
			t.Errorf("%s: %+v", format, r)
		}
	}
}

func TestTargetListShowsDamage(t *testing.T) {
	targets := []api.BackupTarget{{Name: "nas", Damaged: time.Unix(1e9, 0)}, {Name: "vault"}}
	r := clitest.NewAgent(t, map[api.Route]any{api.RouteBackupTargets: targets}, Commands).Run("backup", "target", "ls")
	if nas, vault, _ := strings.Cut(r.Stdout, "vault"); !strings.Contains(nas, "FOUND") ||
		strings.Contains(vault, "FOUND") {
		t.Errorf("%+v", r)
	}
}

func TestSecretsComeFromInputAndEnvironment(t *testing.T) {
	aws := func(e *command.Env) {
		e.Getenv = func(name string) string {
			return map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"}[name]
		}
	}
	for _, c := range []struct{ args, stdin, want string }{
		{"/mnt --password-file -", "pass\n", `"url":"/mnt","password":"pass"}`},
		{"s3:h/b", "", `"access_key":"id","secret_key":"key"}`},
		{
			"s3:h/b --password-file - --secret-key-file -", "pass\nother",
			`"password":"pass","access_key":"id","secret_key":"other"}`,
		},
		{"/mnt --password-file -", "\n", ""},
		{"/mnt --password-file /does/not/exist", "", ""},
		{"/mnt --password pass", "", ""},
	} {
		f := clitest.NewAgent(t, map[api.Route]any{api.RouteBackupTargetAdd: api.BackupTarget{}}, Commands)
		r := f.RunWith(aws, c.stdin, strings.Fields("backup target add t "+c.args)...)
		if refused := c.want == ""; refused != (r.Code == 2) || refused != (posted(f) == "") ||
			!strings.HasSuffix(posted(f), c.want) {
			t.Errorf("%s: %+v after %q, want %q", c.args, r, posted(f), c.want)
		}
	}
}

func TestDestructiveStepsNeedConsent(t *testing.T) {
	for _, c := range []struct{ line, answer, want string }{ // no answer: no terminal
		{"restore 3fa8", "", ""},
		{"restore 3fa8", "n\n", ""},
		{"restore 3fa8", "y\n", `"replace":true`},
		{"restore 3fa8 -y", "", `"replace":true`},
		{"restore 3fa8 --replace", "", `"replace":true`},
		{"restore 3fa8 -y --name web", "", `{"target":"nas","name":"web"}`},
		{"restore 3fa8 -y --name=", "", ""},
		{"restore 3fa8 -y --to /tmp", "", ""},
		{"restore 3fa8 -y --path /etc --name x", "", ""},
		{"restore 3fa8 -y --path etc", "", ""},
		{"restore 3fa8 --path /etc", "", ""},
		{"restore -y", "", ""},
		{"rm 3fa8", "", ""},
		{"rm 3fa8", "n\n", ""},
		{"rm 3fa8", "y\n", `["3fa81c02aa"]`},
		{"target rm nas", "", ""},
		{"target rm nas -y", "", "DELETE"},
	} {
		f := clitest.NewAgent(t, map[api.Route]any{
			api.RouteBackup: saved(), api.RouteContainer: clitest.Web(), api.RouteBackupTargetDelete: "{}",
			api.RouteBackupRestore: done(cluster.OpRestore, cluster.BackupJob{}),
			api.RouteBackupRemove:  done(cluster.OpPrune, cluster.BackupJob{}),
		}, Commands)
		terminal := clitest.OnTerminal
		if c.answer == "" {
			terminal = nil
		}
		r := f.RunWith(terminal, c.answer, strings.Fields("backup "+c.line)...)
		if refused := c.want == ""; refused != (r.Code != 0) || refused != (posted(f) == "") ||
			!strings.Contains(posted(f), c.want) {
			t.Errorf("%s with the answer %q: %+v after %q, want %q", c.line, c.answer, r, posted(f), c.want)
		}
	}
}

func TestRestoreLeavesAnotherContainerOfTheNameAlone(t *testing.T) {
	b := saved()
	b.Current = 0
	for line, remedy := range map[string]string{"restore 3fa8 -y": "--replace", "restore 3fa8 -y --path /f": "--to"} {
		f := clitest.NewAgent(t, map[api.Route]any{api.RouteBackup: b, api.RouteContainer: clitest.Web()}, Commands)
		r := f.Run(strings.Fields("backup " + line)...)
		if r.Code == 0 || posted(f) != "" || !strings.Contains(r.Stderr, remedy) {
			t.Errorf("%s: %+v after %q", line, r, posted(f))
		}
	}
}

func TestRestoreFailsIfTheContainerDoesNotStart(t *testing.T) {
	starting, failed := clitest.Web(), clitest.Web()
	starting.State, starting.Desired, failed.State, failed.Detail =
		cluster.Starting, cluster.WantRunning, cluster.Failed, "no init"
	f := clitest.NewAgent(t, map[api.Route]any{
		api.RouteBackup: saved(), api.RouteContainer: clitest.Sequence(starting, failed),
		api.RouteBackupRestore: done(cluster.OpRestore, cluster.BackupJob{}),
	}, Commands)
	if r := f.Run("backup", "restore", "3fa8", "--replace"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "has not started: no init") {
		t.Errorf("%+v", r)
	}
}

func TestCreateShowsProgressAndEveryResult(t *testing.T) {
	end := done(cluster.OpBackup,
		cluster.BackupJob{
			Name: "web", Target: "nas", ID: "3fa81c02aa", Notes: []string{"its snapshots are not included"},
		})
	running := end
	running.Status, running.Progress =
		cluster.OpRunning, &cluster.Progress{Stages: []cluster.Stage{{Name: "storing", Bytes: 1 << 20, Of: 4 << 20}}}
	f := clitest.NewAgent(t, map[api.Route]any{api.RouteBackupCreate: running, api.RouteOperation: end}, Commands)
	r := f.RunWith(clitest.OnTerminal, "", "backup", "create", "web")
	if r.Code != 0 || !strings.Contains(r.Stderr, "storing, 1 MiB of 4 MiB") ||
		!strings.Contains(r.Stderr, "snapshots") || !strings.Contains(r.Stdout, "as 3fa81c02:") {
		t.Errorf("%+v", r)
	}

	many := done(cluster.OpBackupMany, cluster.BackupJob{Items: []cluster.BackupItem{
		{Name: "web", Status: cluster.OpDone, Backup: "3fa81c02aa"},
		{Name: "db", Status: cluster.OpFailed, Error: "the target is full"},
	}})
	many.Status, many.Error = cluster.OpFailed, "1 of 2 failed"
	f = clitest.NewAgent(t, map[api.Route]any{api.RouteBackupCreate: many}, Commands)
	if r := f.Run("backup", "create", "--all"); r.Code != 1 || !strings.Contains(r.Stdout, "3fa81c02") ||
		!strings.Contains(r.Stdout, "the target is full") {
		t.Errorf("%+v", r)
	}
}

func TestExportKeepsTheOldFileUnlessTheNewOneIsComplete(t *testing.T) {
	send := func(end func(http.ResponseWriter)) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Trailer", api.TrailerError)
			_, _ = io.WriteString(w, "new")
			w.(http.Flusher).Flush()
			end(w)
		}
	}
	for name, c := range map[string]struct {
		answer any
		want   string
	}{
		"refused": {api.Errorf(api.CodeNotFound, "", "no such container"), "old"},
		"late error": {
			send(func(w http.ResponseWriter) { w.Header().Set(api.TrailerError, "disk error") }), "old",
		},
		"lost connection": {send(func(http.ResponseWriter) { panic(http.ErrAbortHandler) }), "old"},
		"complete":        {send(func(http.ResponseWriter) {}), "new"},
	} {
		dir := t.TempDir()
		file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
		if os.WriteFile(file, []byte("old"), 0o644) != nil || os.Symlink(file, link) != nil {
			t.Fatal("cannot create the files")
		}
		r := clitest.NewAgent(t, map[api.Route]any{api.RouteBackupExport: c.answer}, Commands).Run("backup", "export",
			"web", link)
		got, _ := os.ReadFile(file)
		entries, _ := os.ReadDir(dir)
		if string(got) != c.want || (r.Code == 0) != (c.want == "new") || len(entries) != 2 {
			t.Errorf("%s: %+v; the file holds %q, and the directory %v", name, r, got, entries)
		}
		if info, err := os.Stat(file); err != nil || r.Code == 0 && info.Mode() != 0o600 {
			t.Errorf("%s: %v, %v", name, info.Mode(), err)
		}
	}
}

func TestScheduleWithoutContainersIsNotOK(t *testing.T) {
	web := clitest.Web()
	web.Labels = map[string]string{"tier": "web"}
	for label, idle := range map[string]bool{"tier=web": false, "tier=typo": true} {
		s := api.BackupSchedule{Schedule: api.Schedule{Name: "s", Labels: []string{label}, Succeeded: time.Now()}}
		f := clitest.NewAgent(t, map[api.Route]any{
			api.RouteBackupScheduleAdd: s, api.RouteBackupSchedules: []api.BackupSchedule{s},
			api.RouteContainers: []api.Container{web},
		}, Commands)
		added, listed := f.Run("backup", "schedule", "add", "s", "-l", label), f.Run("backup", "schedule", "ls")
		if strings.Contains(added.Stderr, "selects no container") != idle ||
			strings.Contains(listed.Stdout, "no container matches") != idle {
			t.Errorf("%s: %+v, %+v", label, added, listed)
		}
	}
}

func TestListTellsContainersOfOneNameApart(t *testing.T) {
	old, now := saved(), saved()
	old.Container, now.Container = 115, 117
	r := clitest.NewAgent(t, map[api.Route]any{api.RouteBackups: []api.Backup{old, now}}, Commands).Run("backup", "ls")
	if !strings.Contains(r.Stdout, " 115 ") || !strings.Contains(r.Stdout, " 117 ") {
		t.Errorf("%+v", r)
	}
}
