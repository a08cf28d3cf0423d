package e2e

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/config"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// The tests of this file run remedies of docs/recovery.md.

// eventually repeats a command until it succeeds, because the cluster needs time to notice an accident.
func (k *kit) eventually(args ...string) {
	k.t.Helper()
	k.waitFor(strings.Join(args, " "), failoverTimeout, func() error {
		if r := k.try(args...); r.code != 0 {
			return errors.New(r.String())
		}
		return nil
	})
}

func TestRemediesForALostVoter(t *testing.T) {
	k := ownLab(t, "lost-voter", 2)
	k.vz("volume", "create", "data", "--size", "16M")
	k.vz("volume", "create", "site", "/tmp", "--shared")
	k.ensureTemplate("busybox")
	k.vz("run", "web", "--template", "busybox", "--pin", "host1", "--volume", "data:/data", "--volume", "site:/site")
	k.vz("run", "other", "--template", "busybox", "--host", "host2")
	k.must(k.lab.PowerOff(t.Context(), "host1"))
	k.entry = "host2"

	k.eventually("recover", "--yes")
	k.eventually("set", "other", "--description", "it has a leader")
	settings := strings.ReplaceAll(k.vz("export", "web"), "pin: host1", "pin: host2")
	k.eventually("host", "leave", "host1", "--force", "--yes")
	k.vz("volume", "rm", "-y", "data")
	k.vz("volume", "create", "data", "--size", "16M")
	k.mustFail(1, []string{"volume release site"}, "set", "other", "--volume", "site:/site")
	k.vz("volume", "release", "site")
	if r := k.at("host2", strings.NewReader(settings), "apply", "-f", "-"); r.code != 0 {
		t.Fatal(r)
	}
	k.inside("web", "grep ' /data ' /proc/mounts && grep ' /site ' /proc/mounts")
}

func TestRemediesForLostData(t *testing.T) {
	k := ownLab(t, "lost-data", 1)
	source := vzJSON[api.Volume](k, "volume", "create", "data", "--size", "16M").Source
	c := k.run("web", "busybox", "--volume", "data:/data")
	lose := func(script string) {
		k.inside("web", "echo kept >/note; sync")
		k.vz("stop", "--force", "web")
		k.mustOn("host1", fmt.Sprintf("cd /var/lib/vzcluster/containers; id=%d; %s", c.ID, script))
		k.mustFail(1, []string{"is missing"}, "start", "web")
	}

	lose("tar -cSf ../copy.tar --remove-files $id volumes/" + source + " volume-owners/" + source + ".json")
	k.mustOn("host1", "cd /var/lib/vzcluster/containers; tar -xf ../copy.tar") // without extended attributes
	k.vz("start", "web")
	k.wantInside("web", "cat /note", "kept")

	lose("rm -r volumes/" + source)
	k.vz("set", "web", "--unbind", "/data")
	k.vz("volume", "rm", "-y", "data")
	source = vzJSON[api.Volume](k, "volume", "create", "data", "--size", "16M").Source
	k.vz("set", "web", "--volume", "data:/data")
	k.vz("start", "web")

	lose("rm $id/layer.img")
	k.vz("reinstall", "-y", "web")

	lose("mv $id aside; mkdir $id; mv aside/layer.img $id; rm -r aside") // both records of its owner are gone
	k.vz("reinstall", "-y", "web")
	k.eventually("orphan", "adopt", fmt.Sprint(c.ID), "--template", "busybox", "--name", "found")
	k.vz("start", "found")
	k.wantInside("found", "cat /note", "kept")

	t.Log("start over without a raft log")
	k.inside("web", "echo last >/note; sync")
	k.vz("stop", "--force", "web")
	k.must(k.lab.Kill(t.Context(), "host1", true))
	k.mustOn("host1", "cd /var/lib/vzcluster; rm -r identity raft containers/volumes/"+source)
	k.must(k.lab.Start(t.Context(), "host1"))
	k.vz("init")
	k.eventually("orphan", "adopt", "web", "--unbind", "/data")
	k.vz("start", "web")
	k.wantInside("web", "cat /note", "last")

	archive, file := busyboxTar(t), filepath.Join(t.TempDir(), "own.vzbackup")
	load := func() {
		if r := k.at("host1", bytes.NewReader(archive), "template", "import", "own", "-"); r.code != 0 {
			t.Fatal(r)
		}
	}
	load()
	k.run("own", "own")
	k.mustOn("host1", "truncate -s 9 /var/lib/vzcluster/templates/*/archive.tar.zst")
	k.mustFail(1, []string{"import the same archive again"}, "backup", "export", "own", file)
	load()
	k.vz("backup", "export", "own", file)
}

// giveUpDataDirectory takes the disk of a host away, and follows the remedy that the agent names.
func (k *kit) giveUpDataDirectory(host string) {
	k.moveDataDirectory(host)
	k.must(k.lab.Kill(k.t.Context(), host, true))
	k.mustOn(host, "umount -l "+ownDisk)
	started := wait.Async(func() error { return k.lab.Start(k.t.Context(), host) })
	k.waitFor("the remedy", recoveryTimeout, func() error {
		if r := k.at(host, nil, "status"); !strings.Contains(r.String(), "delete /etc/vzcluster/data-mount") {
			return errors.New(r.String())
		}
		return nil
	})
	k.mustOn(host, "rm /etc/vzcluster/data-mount")
	k.must(started())
}

func TestRemedyForALostDataDirectory(t *testing.T) {
	k := ownLab(t, "lost-disk", 1)
	k.giveUpDataDirectory("host1")
	k.vz("init")
}

func TestRemedyForALostDataDirectoryOfAVoter(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "voter-disk", 3)
	k.entry = "host1"
	k.giveUpDataDirectory("host3")
	k.eventually("host", "leave", "host3", "--force", "--yes")
	k.join("host3")
	k.waitForMembers(k.lab.Hosts())
	k.run("web", "busybox", "--host", "host3", "--disk", "16M")
}

func TestRemedyForALostIdentity(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "no-identity", 2)
	k.entry = "host1"
	k.run("web", "busybox", "--host", "host2", "--disk", "16M")
	k.inside("web", "echo kept >/note; sync")
	k.must(k.lab.Kill(t.Context(), "host2", true))
	k.mustOn("host2", "truncate -s 9 /var/lib/vzcluster/identity/*")
	k.waitForOutput("web", true, "host", "leave", "host2", "--force", "--dry-run")
	k.vz("show", "web")
	k.eventually("host", "leave", "host2", "--force", "--yes")

	k.mustOn("host2", "cd /var/lib/vzcluster; rm -r identity raft")
	k.must(k.lab.Start(t.Context(), "host2"))
	k.join("host2")
	k.eventually("orphan", "adopt", "web")
	k.vz("start", "web")
	k.wantInside("web", "cat /note", "kept")
}

func TestRemediesForAFullDisk(t *testing.T) {
	k := ownLab(t, "no-byte", 2)
	k.followRemediesForAFullDisk(func() { k.fillOwnDisk("host2") }, "no space left")
	k.awaitOn("host2", "test $(ls "+ownDisk+"/containers/volumes | wc -l) = 0") // cached copies give way too
}

func TestRemediesForADiskWithoutInodes(t *testing.T) {
	k := ownLab(t, "no-inode", 2)
	k.followRemediesForAFullDisk(func() {
		k.mustOn("host2", "mountpoint "+ownDisk+"; cd "+ownDisk+`; last=$(df --output=iavail . | tail -n 1)
			seq -f "junk$$-%g" $last | xargs -r touch || true`)
	}, "no free inodes")
}

// followRemediesForAFullDisk calls fill to take back what each command frees on host2.
func (k *kit) followRemediesForAFullDisk(fill func(), warning string) {
	t := k.t
	k.moveDataDirectory("host2")
	for _, name := range []string{"live", "idle", "asleep", "junk"} {
		k.run(name, "busybox", "--host", "host2", "--disk", "32M", "--wait-for-capacity")
		k.awaitState(name, cluster.Running)
		k.inside(name, "echo kept | tee /note /dev/shm/note")
	}
	k.vz("sleep", "asleep")
	k.vz("volume", "create", "empty", "--size", "16M")
	k.vz("create", "fresh", "--template", "busybox", "--host", "host2", "--disk", "128M", "--volume", "empty:/data")
	k.vz("snapshot", "create", "junk", "old")
	for _, volume := range []string{"unused", "wanted"} {
		k.vz("volume", "create", volume, "--size", "16M")
		k.vz("set", "junk", "--volume", volume+":/data")
		k.inside("junk", "echo kept >/data/note")
		k.vz("set", "junk", "--unbind", "/data")
	}
	if r := k.at("host2", nil, "template", "import", "spare", unpackBusybox(t, "spare")); r.code != 0 {
		t.Fatal(r)
	}
	k.awaitOn("host2", "test -e "+ownDisk+"/containers/.reserve/inodes/255")
	fill()
	k.waitForText(warning, "status")
	for _, command := range []string{
		"exec live -- true", "migrate live host1", "stop idle", "migrate idle host1", "migrate asleep host1",
		"snapshot rm -y junk old", "destroy -y junk", "trash empty -y", "template rm spare", "volume rm -y unused",
		"set live --volume wanted:/data", "migrate fresh host1", "start fresh",
	} {
		fill()
		if r := k.try(strings.Fields(command)...); r.code != 0 {
			t.Errorf("%s: %v", command, r)
		}
	}
	k.awaitOn("host2", "test $(ls "+ownDisk+"/templates | wc -l) = 1")
	k.awaitOn("host2", "! ls "+ownDisk+"/containers/volumes | grep -e unused -e wanted")
	k.wantInside("live", "cat /data/note", "kept")
	k.vz("start", "idle")
	for name, file := range map[string]string{"live": "/dev/shm/note", "asleep": "/dev/shm/note", "idle": "/note"} {
		k.wantInside(name, "cat "+file, "kept")
	}
}

// TestStoragePoolFreesAFullDataDirectory needs the reserve, because the entries of all disks lie in the data directory.
func TestStoragePoolFreesAFullDataDirectory(t *testing.T) {
	k := ownLab(t, "to-pool", 2)
	k.moveDataDirectory("host2")
	const pool = "/etc/vzcluster/a-link-to-here-needs-a-block"
	k.mustOn("host2", "mkdir "+pool)
	k.vz("storage", "create", "spare", "--dir", pool, "--host", "host2")
	for _, name := range []string{"runs", "idle"} {
		k.run(name, "busybox", "--host", "host2", "--disk", "32M", "--wait-for-capacity")
		k.awaitState(name, cluster.Running)
		k.inside(name, "echo kept >/note")
		k.vz("snapshot", "create", name, "old")
	}
	k.vz("stop", "--force", "idle")
	k.awaitOn("host2", "test -s "+ownDisk+"/containers/.reserve/7")
	for _, command := range []string{
		"migrate idle --storage spare", "migrate runs --storage spare --mode near-live", "snapshot rm -y idle old",
	} {
		k.fillOwnDisk("host2")
		k.vz(strings.Fields(command)...)
	}
	k.wantInside("runs", "cat /note", "kept")
	k.mustOn("host2", "rm "+ownDisk+"/junk*")
	k.awaitOn("host2", "test -s "+ownDisk+"/containers/.reserve/0")
	k.vz("start", "idle")
	k.wantInside("idle", "cat /note", "kept")
}

// awaitOn repeats a script on a host until it succeeds.
func (k *kit) awaitOn(host, script string) {
	k.t.Helper()
	k.waitFor(script, recoveryTimeout, func() error {
		if out, code := k.on(host, script); code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

func TestOldCopyIsDeletedFromAFullDisk(t *testing.T) {
	k := ownLab(t, "full-orphan", 3)
	k.moveDataDirectory("host3")
	k.run("web", "busybox", "--host", "host3", "--disk", "32M", "--ha", "--wait-for-capacity")
	k.waitForText("standby.ready", "events", "web")
	k.awaitOn("host3", "test -s "+ownDisk+"/containers/.reserve/7")
	k.vz("stop", "--force", "web")
	k.must(k.lab.Kill(t.Context(), "host3", true))
	k.eventually("failover", "--force", "-y", "web")
	k.fillOwnDisk("host3")
	k.must(k.lab.Start(t.Context(), "host3"))
	k.waitForText("web", "orphan", "ls")
	k.fillOwnDisk("host3")
	k.vz("orphan", "rm", "-y", "web")
}

func TestRemedyForFullDisksOfAllVoters(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "all-full", 3)
	for _, host := range k.lab.Hosts() {
		k.moveDataDirectory(host)
	}
	k.waitForMembers(k.lab.Hosts())
	k.run("web", "busybox", "--disk", "32M", "--wait-for-capacity")
	k.awaitState("web", cluster.Running)
	k.inside("web", "echo kept | tee /note /dev/shm/note")

	for _, host := range k.lab.Hosts() {
		k.fillOwnDisk(host)
		// The log grows into its reserve, as it would after many changes.
		k.mustOn(host, "cd "+ownDisk+"/raft; truncate -s '>'$(du -k raft.db | cut -f1)K raft.db")
	}
	k.waitFor("the refusal of a change", recoveryTimeout, func() error {
		r := k.try("set", "web", "--description", time.Now().String())
		if !strings.Contains(r.stderr, "the disk of host1 and of host2 and of host3 is full") {
			return errors.New(r.String())
		}
		return nil
	})
	k.wantInside("web", "cat /note", "kept")

	for _, host := range k.lab.Hosts() {
		k.mustOn(host, "rm "+ownDisk+"/junk*")
	}
	k.eventually("set", "web", "--description", "there is space")
	for _, host := range k.lab.Hosts() {
		k.waitForSpace(host)
	}
	k.vz("snapshot", "create", "web", "after")
	k.wantInside("web", "cat /note /dev/shm/note", "kept\nkept")
}

// postdate gives a backup the date that a host would have recorded if its clock was a year ahead. Its ID changes.
func (k *kit) postdate(target api.BackupTarget, id string) {
	k.t.Helper()
	restic := func(args ...string) string {
		cmd := exec.CommandContext(k.t.Context(), config.FindProgram("restic"), append(args, "--no-cache")...)
		cmd.Env = append(os.Environ(), "RESTIC_REPOSITORY="+target.URL, "RESTIC_PASSWORD="+target.Password)
		r := k.result(cmd)
		if r.code != 0 {
			k.t.Fatal(r)
		}
		return r.stdout
	}
	const prefix = "backup="
	tag := regexp.MustCompile(prefix + `[^"]+`).FindString(restic("cat", "snapshot", id))
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimPrefix(tag, prefix))
	k.must(err)
	var b cluster.Backup
	k.must(json.Unmarshal(raw, &b))

	b.Time = b.Time.AddDate(1, 0, 0)
	raw, err = json.Marshal(b)
	k.must(err)
	restic("tag", id, "--remove", tag, "--add", prefix+base64.RawURLEncoding.EncodeToString(raw))
}

// TestRemediesWithBackups deletes a backup with a future date, and restores the other one after the loss of a host.
func TestRemediesWithBackups(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "lost-owner", 2)
	target := k.backupClient("host1").addDirectory()
	k.vz("volume", "create", "data", "--size", "16M")
	old := k.run("web", "busybox", "--pin", "host2", "--volume", "data:/data")
	k.postdate(target, k.backUp("web"))
	k.inside("web", "echo layer >/note; echo volume >/data/note")
	id := k.backUp("web")

	for _, b := range vzJSON[[]api.Backup](k, "backup", "ls", "web") {
		if b.Time.After(time.Now()) {
			k.vz("backup", "rm", "-y", b.ID)
		}
	}
	if left := vzJSON[[]api.Backup](k, "backup", "ls", "web"); len(left) != 1 || left[0].ID != id {
		t.Errorf("the backups are %+v, want only %s", left, id)
	}

	k.must(k.lab.PowerOff(t.Context(), "host2"))
	k.eventually("host", "leave", "host2", "--force", "--yes")
	k.vz("backup", "restore", id)
	restored := k.awaitState("web", cluster.Running)
	k.wantInside("web", "cat /note /data/note", "layer\nvolume")
	if restored.ID != old.ID || address(restored) != address(old) {
		t.Errorf("web was %d with %s, and is %d with %s", old.ID, address(old), restored.ID, address(restored))
	}
}

func (k *kit) replaceAddress(host, address string) {
	k.mustOn(host, `set -- $(ip -o address show to `+k.lab.Address(host)+`); device=$2; prefix=$4
		ip address del $prefix dev $device
		ip address add `+address+`/${prefix#*/} dev $device`)
}

// Without "advertise", the agent follows a change of its host's address by itself.
func TestRunningHostGetsAnotherAddress(t *testing.T) {
	testenv.NeedLong(t)
	const moved = "10.77.0.32"
	k := ownLab(t, "renumbered", 2)
	old := k.lab.Address("host2")
	k.mustOn("host2", "sed -i '/advertise:/d; s/"+old+":/0.0.0.0:/' /etc/vzcluster/agent.yaml")
	k.restartAgent("host2")
	k.waitForMembers(k.lab.Hosts())
	k.run("web", "busybox", "--host", "host2")
	k.inside("web", "echo kept >/dev/shm/note")

	k.replaceAddress("host2", moved)
	k.waitForOutput(moved, true, "host", "ls", "-o", "wide")
	k.waitForHealth("host2", "")
	k.waitForOutput(moved, true, "exec", "web", "--", "cat", "/etc/resolv.conf")
	k.migrate("web", "host1")
	k.wantInside("web", "cat /dev/shm/note", "kept")
}

func TestRemedyForALostRestoreFromTheTrash(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "lost-undo", 2)
	k.ensureTemplate("busybox")
	k.vz("run", "web", "--template", "busybox", "--host", "host2")
	k.inside("web", "echo kept >/note; sync")
	k.vz("destroy", "-y", "web")
	k.must(k.lab.Kill(t.Context(), "host2", true))
	k.try("trash", "restore", "web") // it may report that host2 is down
	k.waitForOutput("web", false, "trash", "ls")
	k.must(k.lab.PowerOff(t.Context(), "host1"))
	k.must(k.lab.Start(t.Context(), "host2"))
	k.entry = "host2"

	k.eventually("recover", "--yes")
	k.waitForOutput("web", true, "trash", "ls")
	k.eventually("trash", "restore", "web")
	k.vz("start", "web")
	k.wantInside("web", "cat /note", "kept")
}

func TestStartOverDuringAMigration(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "start-over", 2, func(o *lab.Options) { o.Faults = true })
	k.run("web", "busybox", "--host", "host1")
	point := filepath.Join(k.lab.FaultDir("host1"), string(migrate.FailpointSourceRound))
	k.must(os.WriteFile(point, []byte("hold"), 0o600))
	k.inside("web", "echo kept >/note; sync")
	migration := k.command(t.Context(), "host1", "migrate", "web", "host2")
	k.must(migration.Start())
	k.waitFor("the copy of the disk", recoveryTimeout, func() error {
		_, err := os.Stat(point + ".reached")
		return err
	})
	for _, host := range []string{"host2", "host1"} { // the target first, so that it cannot clean up
		k.must(k.lab.Kill(t.Context(), host, true))
		k.mustOn(host, "cd /var/lib/vzcluster; rm -r identity raft")
	}
	_ = migration.Process.Kill() // it may have ended with its agent
	_ = migration.Wait()

	for _, host := range k.lab.Hosts() {
		k.must(k.lab.Start(t.Context(), host))
	}
	k.vz("init")
	k.join("host2")
	k.waitForOutput("may be incomplete", true, "orphan", "ls")
	k.waitForOutput("host1", true, "orphan", "ls")
	for _, orphan := range vzJSON[[]api.Orphan](k, "orphan", "ls") {
		if !orphan.Record.Incoming {
			k.vz("orphan", "adopt", orphan.ID)
		}
	}
	k.vz("start", "web")
	k.migrate("web", "host2")
	k.wantInside("web", "cat /note", "kept")
}

func TestRemediesForASleeperThatCannotShutDown(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "no-wake", 1)
	dir := filepath.Join(shared.dir, k.lab.Name()+"-site")
	k.mustOn("host1", "mkdir "+dir)
	for _, name := range []string{"kept", "forced", "trashed"} {
		k.run(name, "busybox", "--host", "host1", "--bind", dir+":/site")
		k.inside(name, "touch /dev/shm/mark")
		k.vz("sleep", name)
	}
	k.mustOn("host1", "mv "+dir+" "+dir+".away")
	k.mustFail(1, []string{"start kept", "stop --force kept"}, "stop", "kept")
	k.vz("stop", "--force", "forced")
	k.vz("destroy", "-y", "trashed")

	k.mustOn("host1", "mv "+dir+".away "+dir)
	k.vz("trash", "restore", "trashed")
	for name, want := range map[string]string{"kept": "mark", "forced": "", "trashed": "mark"} {
		k.vz("start", name)
		k.wantInside(name, "ls /dev/shm", want)
	}
}

func TestRemediesForANetworkFault(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "no-port", 2)
	for name, remedy := range map[string]string{"moved": "migrate moved", "drained": "host drain host2"} {
		c := k.run(name, "busybox", "--host", "host2")
		k.inside(name, "echo kept >/dev/shm/note")
		k.keepDetaching("host2", fmt.Sprint("vz", c.ID))
		k.waitForNetworkFault(name, fmt.Sprint("vz", c.ID))
		k.vz(strings.Fields(remedy)...)
		k.wantInside(name, "cat /dev/shm/note", "kept")
		k.awaitOn(lab.Outside, "busybox ping -c1 -W1 "+address(c))
		k.vz("host", "activate", "host2")
		k.waitForOutput("network fault", false, "status")
	}
}

func TestRemedyForAClusterStateWithAFutureDate(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "postdated", 1)
	b := k.backupClient("host1")
	target := b.addDirectory()
	backUpState := func() string {
		return b.done(b.Create(t.Context(), api.BackupRequest{All: true})).Backup.Items[0].Backup
	}
	k.postdate(target, backUpState())
	k.vz("project", "create", "later")
	newest := backUpState()
	k.must(k.lab.Down(t.Context()))

	k = ownLab(t, "redated", 1)
	found := api.BackupTargetRequest{Name: "found", URL: target.URL, Password: target.Password}
	_, err := k.backupClient("host1").AddTarget(t.Context(), found)
	k.must(err)
	if r := k.try("backup", "restore", "--cluster"); r.code == 0 || !strings.Contains(r.String(), "future date") {
		t.Fatalf("it must ask for an ID: %v", r)
	}
	k.vz("backup", "restore", "--cluster", newest)
	k.vz("project", "show", "later")
}

func TestRemediesForHostsThatReturnAfterARecovery(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "returning", 3)
	k.run("web", "busybox", "--host", "host3")
	k.inside("web", "echo kept >/note; sync")
	k.must(k.lab.PowerOff(t.Context(), "host2"))
	k.must(k.lab.PowerOff(t.Context(), "host3"))
	k.entry = "host1"
	k.eventually("recover", "--dry-run")
	k.vz("recover", "--yes", "--keep", "host2") // it would be refused if the dry run had recovered the cluster
	k.eventually("volume", "create", "data")

	k.must(k.lab.Start(t.Context(), "host2"))
	k.must(k.lab.WaitReady(t.Context(), "host2"))
	k.must(k.lab.Start(t.Context(), "host3"))
	k.entry = "host3"
	k.eventually("recover", "--rejoin", "--yes")
	k.entry = "host1"
	k.waitForMembers(k.lab.Hosts())
	k.eventually("exec", "web", "--", "grep", "kept", "/note")
}

func TestRemedyForNewAddressesOfAllHosts(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "all-moved", 2)
	k.run("web", "busybox", "--host", "host2")
	k.inside("web", "echo kept >/dev/shm/note")
	moved := map[string]string{"host1": "10.77.0.31", "host2": "10.77.0.32"}
	for host, address := range moved {
		k.must(k.lab.Kill(t.Context(), host, true))
		k.replaceAddress(host, address)
		k.mustOn(host, `sed -i 's/`+k.lab.Address(host)+`\b/`+address+`/' /etc/vzcluster/agent.yaml`)
	}
	for host := range moved {
		k.must(k.lab.Start(t.Context(), host))
	}
	k.entry = "host1"
	k.eventually("host", "reconnect", moved["host2"])
	k.eventually("migrate", "web", "host1")
	for _, address := range []string{"192.0.2.2", "198.51.100.2"} {
		k.vz("host", "set", "host2", "--power", "ipmi", "--power-address", address, "--power-user", "admin",
			"--power-password", "bmc.secret")
		k.waitForOutput(address, true, "host", "ls", "-o", "json")
	}
	k.wantInside("web", "cat /dev/shm/note", "kept")
}

func TestRemedyOfRestoringAWholeDataDirectory(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "whole-dir", 3)
	k.entry = "host1"
	k.run("web", "busybox", "--host", "host3", "--disk", "64M")
	backup := filepath.Join(shared.dir, k.lab.Name()+".backup")
	whileStopped := func(script string) {
		k.vz("stop", "web")
		k.must(k.lab.Kill(t.Context(), "host3", true))
		k.mustOn("host3", "cd /var/lib/vzcluster; findmnt -rno TARGET | grep ^$PWD/ | tac | xargs umount; "+script)
		k.must(k.lab.Start(t.Context(), "host3"))
		k.eventually("start", "web")
	}
	k.inside("web", "echo old >/note")
	whileStopped("cp -ax . " + backup)
	k.inside("web", "echo new >/note")
	whileStopped("rm -rf --one-file-system ./*; cp -a " + backup + "/. .")
	k.wantInside("web", "cat /note", "old")
	k.migrate("web", "host1")
}
