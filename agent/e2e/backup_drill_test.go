package e2e

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// backupTimeout limits an operation on a few small containers on a busy machine.
const backupTimeout = 5 * time.Minute

// backupClient calls the routes of backups on one host.
type backupClient struct {
	client.Backups
	k   *kit
	api *client.Client
}

func (k *kit) backupClient(host string) backupClient {
	k.t.Helper()
	c, err := k.lab.Client(host)
	k.must(err)
	k.t.Cleanup(c.Close)
	return backupClient{c.Backups(), k, c}
}

// addDirectory adds a target in a new directory that the hosts of every lab can see.
func (b backupClient) addDirectory() api.BackupTarget {
	b.k.t.Helper()
	dir, err := os.MkdirTemp(shared.dir, "repository-")
	b.k.must(err)
	target, err := b.AddTarget(b.k.t.Context(), api.BackupTargetRequest{Name: "nas", URL: filepath.Join(dir, "restic")})
	if err != nil || len(target.Notes) > 0 || target.Password == "" {
		b.k.t.Fatalf("the new target is %+v: %v", target, err)
	}
	return target
}

// done waits for an operation that must succeed.
func (b backupClient) done(op api.Operation, err error) api.Operation {
	b.k.t.Helper()
	for end := time.Now().Add(backupTimeout); err == nil && !op.Final() && time.Now().Before(end); {
		op, err = b.api.Watch(b.k.t.Context(), op.ID, time.Second)
	}
	if err != nil || op.Status != cluster.OpDone {
		b.k.t.Fatalf("the %s is %s: %s %v\n%+v", op.Kind, op.Status, op.Error, err, op.Backup)
	}
	return op
}

// inventory describes what a restore of the whole cluster must bring back.
func (k *kit) inventory() string {
	k.t.Helper()
	var out strings.Builder
	for _, c := range k.status().Containers {
		fmt.Fprintln(&out, c.ID, c.Project, c.Name, c.Hostname, c.Desired, c.Template, c.Digest, c.Limits, c.Labels,
			c.Scripts, c.Network, c.MAC, c.Addresses, c.Ports)
		for _, m := range c.Mounts {
			fmt.Fprintln(&out, m, m.Size)
		}
	}
	for _, list := range []string{"project", "network", "user"} {
		fmt.Fprintln(&out, vzJSON[[]map[string]any](k, list, "ls"))
	}
	for _, t := range vzJSON[[]api.Template](k, "template", "ls") {
		fmt.Fprintln(&out, t.Project, t.Name, t.Digest)
	}
	return out.String()
}

// TestBackupDrill destroys a whole lab, and brings everything back in a new one with only the repository and its
// password.
func TestBackupDrill(t *testing.T) {
	ctx, k := t.Context(), ownLab(t, "lost", 2)
	k.ensureTemplate("busybox")
	k.vz("project", "create", "acme")
	k.vz("project", "set", "acme", "--containers", "1")
	k.vz("network", "create", "inner", "--overlay", "--pool", "10.9.0.0/24")
	k.vz("project", "set", "acme", "--grant-network", "inner=1")
	k.vz("user", "create", "ann", "--role", "operator", "--project", "acme")
	k.vz("user", "token", "create", "ann")
	k.vz("volume", "create", "site", "--size", "128M")
	small := []string{"--template", "busybox", "--ram", "48M"}
	k.vz(append([]string{
		"run", "web", "--host", "host1", "--volume", "site:/srv", "--publish", "8080:80", "--label", "tier=front",
	}, small...)...)
	k.vz(append([]string{"run", "acme/db", "--host", "host2", "--network", "inner"}, small...)...)
	k.vz(append([]string{"create", "idle"}, small...)...)
	const files = "cat /etc/machine-id /data /srv/data 2>&1; stat -c '%u %a %Y' /data"
	k.inside("web", "echo layer >/data; echo volume >/srv/data; chown 7 /data")
	k.inside("acme/db", "echo rows >/data")
	want := map[string]string{"web": k.inside("web", files), "acme/db": k.inside("acme/db", files)}

	b := k.backupClient("host2")
	target := b.addDirectory()
	items := b.done(b.Create(ctx, api.BackupRequest{All: true})).Backup.Items
	if testenv.Long() { // web then has another CTID, and no backup of its own
		k.inside("web", "echo mistake >/data")
		k.vz("backup", "create", "web")
		k.vz("backup", "restore", items[1].Backup, "-y")
		k.vz("trash", "empty", "-y")
		k.waitFor("the replaced container is gone", backupTimeout, func() error {
			if all := k.status().Containers; len(all) != 3 || k.vz("trash", "ls", "-o", "name") != "" {
				return fmt.Errorf("the containers are %+v", all)
			}
			return nil
		})
		for _, name := range strings.Fields(k.vz("volume", "ls", "-o", "name")) {
			if name != "site" { // the volume of the replaced container; no backup holds it
				k.vz("volume", "rm", "-y", name)
			}
		}
		k.vz("backup", "create", "--cluster")
	}
	wantInventory, wantTokens := k.inventory(), k.vz("user", "token", "ls", "-o", "json")
	k.must(k.lab.Down(ctx))

	k = ownLab(t, "new", 1)
	b = k.backupClient("host1")
	_, err := b.AddTarget(ctx, api.BackupTargetRequest{Name: "found", URL: target.URL, Password: target.Password})
	k.must(err)
	b.done(b.RestoreCluster(ctx, api.ClusterRestoreRequest{}))
	for name, content := range want {
		k.awaitState(name, cluster.Running)
		if got := k.inside(name, files); got != content {
			t.Errorf("%s has\n%s\nwant\n%s", name, got, content)
		}
	}
	b.done(b.RestoreCluster(ctx, api.ClusterRestoreRequest{})) // a repeat changes nothing
	if got := k.inventory(); got != wantInventory {
		t.Errorf("the new cluster has\n%s\nwant\n%s", got, wantInventory)
	}
	if got := k.vz("user", "token", "ls", "-o", "json"); got != wantTokens {
		t.Errorf("the new cluster has the API tokens %s, want %s", got, wantTokens)
	}
	if strings.Contains(k.vz("events", "-o", "json")+k.readFile(k.lab.Log("host1")), target.Password) {
		t.Error("the events or the log contain the repository's password")
	}
}

func TestBackupOfAProjectUser(t *testing.T) {
	testenv.NeedLong(t)
	ctx, k := t.Context(), ownLab(t, "tenant", 2)
	k.ensureTemplate("busybox")
	for _, project := range []string{"acme", "rival"} {
		k.vz("project", "create", project)
		k.vz("volume", "create", project+"/site", "--size", "128M")
		k.vz("run", project+"/web", "--template", "busybox", "--ram", "48M", "--volume", "site:/srv")
		k.inside(project+"/web", "echo "+project+" | tee /data >/srv/data")
	}
	k.vz("project", "set", "acme", "--containers", "1")
	b := k.backupClient("host2")
	target := b.addDirectory()
	items := b.done(b.Create(ctx, api.BackupRequest{All: true})).Backup.Items
	state, own, other := items[0].Backup, items[1].Backup, items[2].Backup
	was := k.show("acme/web")
	k.inside("acme/web", "echo damaged | tee /data >/srv/data")

	ann := k.remoteUser("host2", "ann", "--role", "admin", "--project", "acme")
	ann(fmt.Sprintf(`{ vz backup ls -o json; vz backup target ls -o json; } | grep -c -e %s -e %s -e %s || true`, state,
		other, target.URL), "0")
	for _, id := range []string{state, other} {
		for _, command := range []string{"restore %s --name stolen", "restore %s --path /data --to -", "rm -y %s"} {
			ann("vz backup "+fmt.Sprintf(command, id)+" 2>&1 | grep -c 'not found'", "1")
		}
	}
	ann("vz backup restore "+own+" --name copy 2>&1 | grep -c 'container quota'", "1")
	ann("vz backup restore "+own+" --replace", "")
	now := k.awaitState("acme/web", cluster.Running)
	if got := k.inside("acme/web", "cat /data /srv/data"); got != "acme\nacme" || now.ID == was.ID ||
		!slices.Equal(now.Addresses, was.Addresses) {
		t.Errorf("after the restore in place, %s has %q and %v", now.Ref(), got, now.Addresses)
	}
	k.vz("project", "set", "acme", "--containers", "0")
	k.vz("trash", "restore", fmt.Sprint(was.ID), "--name", "before")
	k.vz("start", "acme/before")
	if got := k.inside("acme/before", "cat /data /srv/data"); got != "damaged\ndamaged" {
		t.Errorf("the replaced container has %q", got)
	}

	var file bytes.Buffer
	k.must(b.Export(ctx, "rival/web", &file))
	b.done(b.Import(ctx, &file, cluster.RestoreOptions{Name: "default/copy", Host: "host1", Start: new(true)}))
	k.awaitState("copy", cluster.Running)
	if got := k.inside("copy", "cat /data /srv/data"); got != "rival\nrival" {
		t.Errorf("the imported container has %q", got)
	}
}

func TestBackupScheduleSurvivesMovesAndElections(t *testing.T) {
	testenv.NeedLong(t)
	ctx, k := t.Context(), ownLab(t, "schedule", 3)
	k.ensureTemplate("busybox")
	leader := k.leader()
	k.entry = k.otherHost(leader)
	k.vz("run", "web", "--template", "busybox", "--ram", "48M", "--host", leader, "--label", "backup=yes")
	k.vz("create", "scratch", "--template", "busybox", "--ram", "48M", "--host", k.entry)
	b := k.backupClient(k.entry)
	target := b.addDirectory()
	manual := b.done(b.Create(ctx, api.BackupRequest{Containers: []string{"web"}})).Backup.ID
	_, err := b.AddSchedule(ctx,
		api.BackupScheduleRequest{ScheduleRequest: api.ScheduleRequest{
			Name: "often", Labels: []string{"backup"}, EveryMS: 10_000, Keep: cluster.Retention{Last: 1},
		}})
	k.must(err)
	keepsOne := func(host string, after time.Time) {
		t.Helper()
		k.waitFor("the schedule keeps one backup from "+host, backupTimeout, func() error {
			all, err := b.List(ctx, "", "")
			all = slices.DeleteFunc(all, func(b api.Backup) bool { return b.Kind == cluster.BackupOfCluster })
			if err != nil || len(all) != 2 || all[0].ID != manual || all[1].Name != "web" || all[1].Host != host ||
				all[1].Time.Before(after) {
				return fmt.Errorf("the backups are %+v: %w", all, err)
			}
			return nil
		})
	}
	keepsOne(leader, time.Time{})
	k.waitFor("the migration", backupTimeout, func() error {
		if r := k.try("migrate", "web", k.entry); r.code != 0 {
			return fmt.Errorf("%s", r)
		}
		return nil
	})
	k.must(k.lab.Kill(ctx, leader, false))
	keepsOne(k.entry, time.Now())

	k.must(os.Rename(target.URL, target.URL+".away"))
	k.waitFor("the alarms", backupTimeout, func() error {
		var metrics string
		for _, host := range k.lab.Hosts() {
			out, _ := k.on(host,
				"curl -sS --noproxy '*' --unix-socket /run/vzcluster/agent.sock http://localhost/metrics")
			metrics += out
		}
		events := k.vz("events", "--type", "backup", "-o", "json")
		for _, name := range []string{"vzcluster_backup_schedule_overdue{", "vzcluster_container_backup_failed{"} {
			if !slices.ContainsFunc(strings.Split(metrics, "\n"),
				func(l string) bool { return strings.HasPrefix(l, name) && strings.HasSuffix(l, " 1") }) {
				return fmt.Errorf("%s} is not 1", name)
			}
		}
		if !strings.Contains(events, "backup.failed") || !strings.Contains(events, "backup.overdue") {
			return fmt.Errorf("the events are %s", events)
		}
		return nil
	})
	k.must(os.Rename(target.URL+".away", target.URL))
	keepsOne(k.entry, time.Now())
	k.must(b.DeleteSchedule(ctx, "often"))
	b.done(b.Verify(ctx, api.BackupVerifyRequest{ReadData: true}))
}

// stallExport starts an export that stays in progress, like a backup to a slow target, until finish is called.
func (b backupClient) stallExport(ct string) (finish func() ([]byte, error)) {
	b.k.t.Helper()
	in, out := io.Pipe()
	b.k.t.Cleanup(func() { in.Close() })
	go func() { out.CloseWithError(b.Export(b.k.t.Context(), ct, out)) }()
	first := make([]byte, 1)
	_, err := io.ReadFull(in, first)
	b.k.must(err)
	b.k.waitFor("the end of the capture", recoveryTimeout, func() error {
		if op := b.k.show(ct).Operation; op != "" {
			return fmt.Errorf("operation %s locks the container", op)
		}
		return nil
	})
	return func() ([]byte, error) { return io.ReadAll(io.MultiReader(bytes.NewReader(first), in)) }
}

func TestBackupDelaysNoDrainFailoverOrDestroy(t *testing.T) {
	testenv.NeedLong(t)
	ctx, k := t.Context(), ownLab(t, "slow", 4)
	k.ensureTemplate("busybox")
	k.entry = k.leader()
	k.vz("host", "cordon", k.entry)
	k.vz("run", "ha", "--template", "busybox", "--ram", "128M", "--ha")
	// More than the connections buffer.
	sum := k.inside("ha", "head -c 60000000 /dev/urandom >/file; sync; md5sum /file")
	protected := func() (c api.Container) {
		k.waitFor("the standby", backupTimeout, func() error {
			if c = k.show("ha"); !c.HA.Ready {
				return fmt.Errorf("the standby is %+v", c.HA)
			}
			return nil
		})
		return c
	}
	b, drained := k.backupClient(k.entry), protected().Host

	finish := b.stallExport("ha")
	b.done(b.api.Drain(ctx, drained, api.PlanRequest{}))
	_, err := finish()
	k.must(err)

	owner := protected().Host
	finish = b.stallExport("ha")
	k.must(k.lab.PowerOff(ctx, owner))
	k.waitFor("the failover", backupTimeout, func() error {
		if c := k.show("ha"); c.Host == owner || c.State != cluster.Running {
			return fmt.Errorf("it is %s on %s", c.State, c.Host)
		}
		return nil
	})
	if _, err := finish(); err == nil || !strings.Contains(err.Error(), owner+" went down") {
		t.Errorf("the export from the lost host ended with %v", err)
	}

	finish = b.stallExport("ha")
	k.vz("destroy", "-y", "-f", "--now", "ha")
	file, err := finish()
	k.must(err)
	b.done(b.Import(ctx, bytes.NewReader(file), cluster.RestoreOptions{}))
	k.awaitState("ha", cluster.Running)
	if got := k.inside("ha", "md5sum /file"); got != sum {
		t.Errorf("the file has the sum %s, want %s", got, sum)
	}
}

func TestBackupWhileAWitnessLeads(t *testing.T) {
	testenv.NeedLong(t)
	ctx, k := t.Context(), unjoinedLab(t, "witness", lab.Options{Hosts: 3, CPUs: 4, RAM: 4 << 30, Disk: 50 << 30})
	k.vz("init")
	k.join("host2")
	if r := k.at("host3", nil, "join", k.peerAddress("host1"), "--witness", "--token",
		k.token("host1").Token); r.code != 0 {
		t.Fatal(r)
	}
	k.ensureTemplate("busybox")
	k.vz("run", "web", "--template", "busybox", "--ram", "48M")
	k.inside("web", "echo kept >/data")
	k.waitFor("the witness to lead", backupTimeout, func() error {
		leader := k.leader()
		if leader == "host3" {
			return nil
		}
		k.restartAgent(leader)
		return fmt.Errorf("%s led", leader)
	})
	b := k.backupClient("host3")
	b.addDirectory()
	id := b.done(b.Create(ctx, api.BackupRequest{All: true})).Backup.Items[1].Backup
	if archive := k.vz("backup", "restore", id, "--path", "/data", "--to", "-"); !strings.Contains(archive, "kept\n") {
		t.Errorf("the archive is %q", archive)
	}
	b.done(b.Restore(ctx, id, api.BackupRestoreRequest{RestoreOptions: cluster.RestoreOptions{Name: "copy"}}))
	b.done(b.Verify(ctx, api.BackupVerifyRequest{}))
	b.done(b.Remove(ctx, api.BackupRemoveRequest{IDs: []string{id}}))
	if _, err := b.Get(ctx, "", id); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("after its removal, the backup gives %v", err)
	}
}
