package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// damages are the accidents that each file suffers. Each gets the path and the contents of the file.
var damages = []struct {
	name  string
	apply func(path string, contents []byte) error
}{
	{"removed", func(path string, _ []byte) error { return os.Remove(path) }},
	{"truncated", func(path string, old []byte) error { return os.Truncate(path, int64(len(old)/2)) }},
	{"garbled", func(path string, old []byte) error {
		return os.WriteFile(path, bytes.Repeat([]byte{0xa5}, len(old)), 0)
	}},
}

// notDamaged matches the disk images, saved memory, the files that are a user's, and all equal parts of the reserve
// but one.
var notDamaged = regexp.MustCompile(`\.img$|/saved/memory|/agent\.yaml$|/\.reserve/(inodes/)?[1-9]`)

// damagedHost is the host whose files are damaged.
const damagedHost = "host2"

// TestEveryFileOfAnAgent damages each file that a host has after it has used many features.
func TestEveryFileOfAnAgent(t *testing.T) {
	testenv.NeedLong(t)
	backups := sharedDir(t)
	k := ownLab(t, "damage", 3)
	k.vz("host", "cordon", "host3") // it only votes
	k.holdFloatingAddress()
	k.vz("backup", "target", "add", "nas", backups)
	k.useManyFeatures()
	list := k.mustOn(damagedHost, "find /var/lib/vzcluster /etc/vzcluster /run/vzcluster -xdev -type f | sort")
	only := testenv.Only(t)
	for path := range strings.FieldsSeq(list) {
		for _, damage := range damages {
			name := path + " " + damage.name
			if notDamaged.MatchString(path) || !only.MatchString(name) {
				continue
			}
			a := accident{kit: k, path: path}
			if err := a.run(damage.apply); err != nil {
				t.Errorf("%s: %v", name, err)
				a.undo()
			}
			t.Logf("%s; remedies: %q", name, a.followed)
		}
	}
}

// holdFloatingAddress makes the victim the holder of an address. Its restarts may move that on.
func (k *kit) holdFloatingAddress() {
	k.vz("host", "cordon", "host1")
	defer k.vz("host", "uncordon", "host1")
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.9.0.0/24", "--floating", floatingAddress)
	k.waitFor("the victim holds the address", recoveryTimeout, func() error {
		_, err := os.Stat(k.hostPath(damagedHost, "/run/vzcluster/floating.json"))
		return err
	})
}

// useManyFeatures gives the victim a running container with a volume and a snapshot, a stopped one in a storage pool, a
// standby, and the cached disk of a container that has left.
func (k *kit) useManyFeatures() {
	k.mustOn(damagedHost, "mkdir /etc/vzcluster/fast")
	k.vz("storage", "create", "fast", "--dir", "/etc/vzcluster/fast", "--host", damagedHost)
	k.vz("volume", "create", "data", "--size", "16M")
	k.run("web", "busybox", "--host", damagedHost, "--disk", "32M", "--volume", "data:/data")
	k.run("cold", "busybox", "--host", damagedHost, "--disk", "32M", "--storage", "fast")
	k.run("mirror", "busybox", "--host", "host1", "--disk", "32M", "--ha")
	k.run("away", "busybox", "--host", "host1", "--disk", "32M")
	for _, name := range []string{"web", "cold", "mirror", "away"} {
		k.inside(name, "mkdir -p /data; echo kept | tee /note /data/note /dev/shm/note; sync -f /note /data/note")
	}
	k.vz("snapshot", "create", "web", "old")
	k.backUp("cold")
	k.waitForText("standby.ready", "events", "mirror")
	k.must((&accident{kit: k}).useEverything())
}

// accident is one damage of one file, while the victim's agent is down.
type accident struct {
	*kit
	path     string
	contents []byte // before the damage
	logged   int    // bytes of the agent's log that were searched for a remedy
	followed []string
}

func (a *accident) run(damage func(string, []byte) error) (err error) {
	a.must(a.lab.Kill(a.t.Context(), damagedHost, true))
	a.readLog()
	if a.contents, err = os.ReadFile(a.hostPath(damagedHost, a.path)); err == nil { // some files come and go
		a.must(damage(a.hostPath(damagedHost, a.path), a.contents))
	}
	a.startAgent()
	return a.useEverything()
}

// startAgent does not wait, because the agent may need a remedy.
func (a *accident) startAgent() {
	ctx, cancel := context.WithTimeout(a.t.Context(), time.Second)
	defer cancel()
	_ = a.lab.Start(ctx, damagedHost)
}

// undo puts the file back, so that one failure does not end the test.
func (a *accident) undo() {
	a.restore()
	a.try("exec", "web", "--", "cp", "/note", "/dev/shm")
	a.must(a.useEverything())
}

func (a *accident) restore() {
	a.must(a.lab.Kill(a.t.Context(), damagedHost, true))
	_ = os.WriteFile(a.hostPath(damagedHost, a.path), a.contents, 0o600) // the agent may have removed its directory
	a.startAgent()
}

// readLog returns the new part of the agent's log.
func (a *accident) readLog() string {
	log, err := os.ReadFile(a.lab.Log(damagedHost))
	a.must(err)
	news := log[a.logged:]
	a.logged = len(log)
	return string(news)
}

// useEverything checks the data of all containers, and uses each kind of copy.
func (a *accident) useEverything() error {
	defer os.Remove(a.exported())
	const files = " -- grep -c kept /note /data/note"
	commands := []string{
		"exec web" + files + " /dev/shm/note", "sleep web", "exec web -- cat /dev/shm/note",
		"start cold", "exec cold" + files, "stop --force cold",
		"migrate away " + damagedHost, "migrate away host1", "exec away" + files,
		"migrate mirror " + damagedHost, "migrate mirror host1", "exec mirror" + files,
		"snapshot mount web old", "snapshot umount web old",
		"backup export cold " + a.exported(), "backup import " + a.exported() + " --name copy", "destroy -y --now copy",
	}
	if strings.Contains(a.path, "/backups/") {
		commands = append(commands, "backup create cold", "backup verify")
	}
	for _, command := range commands {
		if err := a.insist(strings.Fields(command)); err != nil {
			return fmt.Errorf("%s: %w", command, err)
		}
	}
	return nil
}

func (a *accident) exported() string { return filepath.Join(shared.dir, "damage.vzbackup") }

// insist repeats a command while the agent repairs, and follows the remedies in its error and in the agent's log.
func (a *accident) insist(args []string) error {
	var log string
	for deadline := time.Now().Add(8 * time.Second); ; time.Sleep(100 * time.Millisecond) {
		r := a.try(args...)
		if r.code == 0 && !strings.Contains(r.stdout, "note:0") {
			return nil
		}
		log += a.readLog()
		a.follow(r.stderr + log)
		if time.Now().After(deadline) {
			return errors.New(r.String() + log[max(0, len(log)-600):])
		}
	}
}

// follow carries out each remedy once, if a line of text names it together with the file.
func (a *accident) follow(text string) {
	for words, remedy := range map[string]func(){
		"delete it":                func() { a.must(os.Remove(a.hostPath(damagedHost, a.path))) },
		"restore it from a backup": a.restore,
	} {
		named := regexp.MustCompile(regexp.QuoteMeta(a.path) + ".*" + words).MatchString(text)
		if named && !slices.Contains(a.followed, words) {
			a.followed = append(a.followed, words)
			remedy()
		}
	}
}
