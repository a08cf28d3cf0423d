package filediff

import (
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// trees runs a script in one directory, copies it, and runs another script in the copy.
func trees(t *testing.T, prepare, change string) (before, after string) {
	t.Helper()
	dir := t.TempDir()
	script := "set -e; mkdir before; cd before\n" + prepare + "\ncp -a . ../after; cd ../after\n" + change
	cmd := exec.Command("bash", "-c", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return filepath.Join(dir, "before"), filepath.Join(dir, "after")
}

func lines(list api.Changes) (all []string) {
	for _, f := range list.Files {
		all = append(all, strings.TrimSpace(f.Change+" "+f.Path+" "+strings.Join(f.Differs, ",")))
	}
	return all
}

func TestHostileChanges(t *testing.T) {
	before, after := trees(t, `mkdir etc gone; echo 1 | tee same forged mode etc/passwd gone/file piped
		ln -s same link; mkfifo fifo; truncate -s 1T holes hidden`,
		`echo 2 >forged; touch -r same forged ../before/forged; chmod u+s mode; rm -r gone etc piped; ln -s /etc etc
		mkfifo piped; ln -sf mode link; touch -h -r ../before/link link; touch -d 2001-01-01 fifo
		echo x | dd of=hidden bs=1 seek=900G conv=notrunc; touch -r ../before/hidden hidden
		touch '.. ' $'a\nb\e[2J\xff' 'a\x0a'`)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	list, err := (&comparison{capacity: maxListBytes, sameTemplate: true}).run(ctx, before, after, ".")
	testenv.Must(t, err)
	want := []string{
		`added /..\x20`, `added /a\x0ab\x1b[2J\xff`, `added /a\x5cx0a`, "changed /etc type", "deleted /etc/passwd",
		"changed /fifo time", "changed /forged content", "deleted /gone", "deleted /gone/file",
		"changed /hidden content", "changed /link content", "changed /mode mode", "changed /piped type",
	}
	if diff := cmp.Diff(want, lines(list)); diff != "" || list.Incomplete != "" {
		t.Errorf("%s\n%s", list.Incomplete, diff)
	}

	list, err = (&comparison{capacity: maxListBytes}).run(ctx, before, after, "etc/passwd")
	if err != nil || !cmp.Equal(lines(list), []string{"deleted /etc/passwd"}) {
		t.Errorf("through a link: %q, %v", lines(list), err)
	}
	if _, err := new(comparison).run(ctx, before, after, "absent"); api.CodeOf(err) != api.CodeNotFound {
		t.Errorf("a missing path: %v", err)
	}
}

func TestBoundsAreReported(t *testing.T) {
	before, after := trees(t, "", `touch z; name=$(printf %0250d 0); for i in {1..20}; do mkdir $name; cd $name; done`)
	list, err := (&comparison{capacity: maxListBytes}).run(t.Context(), before, after, ".")
	if err != nil || !strings.Contains(list.Incomplete, "too deep") || list.Files[len(list.Files)-1].Path != "/z" {
		t.Errorf("a deep directory: %q, %v", list.Incomplete, err)
	}
	list, err = (&comparison{capacity: 2000}).run(t.Context(), before, after, ".")
	if err != nil || !strings.Contains(list.Incomplete, "full at 3") || len(list.Files) != 3 {
		t.Errorf("a full list: %q, %v", list.Incomplete, err)
	}
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	list, err = (&comparison{capacity: maxListBytes}).run(expired, before, after, ".")
	if err != nil || !strings.Contains(list.Incomplete, "too long") {
		t.Errorf("after the deadline: %q, %v", list.Incomplete, err)
	}
}

func TestModeText(t *testing.T) {
	for mode, want := range map[uint32]string{
		0o104755: "-rwsr-xr-x", 0o41777: "drwxrwxrwt", 0o120777: "lrwxrwxrwx", 0o12640: "prw-r-S---",
	} {
		if got := modeText(mode); got != want {
			t.Errorf("%o is %s, want %s", mode, got, want)
		}
	}
}
