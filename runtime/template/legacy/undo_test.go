package legacy

import (
	"errors"
	"os"
	"path"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestUndoKeepsWhatTheOwnerHasChanged(t *testing.T) {
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	const units = "etc/systemd/system/"
	for kind, prepared := range map[string]time.Time{"template": TemplateTime(), "import": time.Unix(1e9, 0)} {
		root, err := os.OpenRoot(t.TempDir())
		must(err)
		defer root.Close()
		edited := File{Files()[1].Name, "[Journal]\nStorage=none\n"}
		temporary := map[string]string{"template": "tmp/.X11-unix", "import": "tmp/data"}[kind]
		for _, f := range append(Files(), edited, File{temporary, ""}, File{"etc/localtime", "TZif"},
			File{"usr/share/zoneinfo/Etc/UTC", "TZif"}, File{OriginalsDir + "/" + units + "getty@.service", "own"}) {
			must(root.MkdirAll(path.Dir(f.Name), 0o755), root.WriteFile(f.Name, []byte(f.Content), 0o644))
		}
		for _, unit := range []string{"tmp.mount", "getty@.service", "fstrim.timer"} {
			at := unix.NsecToTimeval(prepared.UnixNano())
			must(root.Symlink("/dev/null", units+unit))
			must(unix.Lutimes(path.Join(root.Name(), units, unit), []unix.Timeval{at, at}))
		}
		must(root.Symlink("/dev/null", units+"e2scrub_all.timer"), root.Chtimes(phpDir, prepared, prepared))

		must(Undo(root, -1))
		for name, want := range map[string]bool{
			Files()[0].Name: false, phpDir: false, units + "fstrim.timer": false,
			edited.Name: true, units + "e2scrub_all.timer": true, units + "tmp.mount": temporary == "tmp/data",
		} {
			if _, err := root.Lstat(name); (err == nil) != want {
				t.Errorf("%s: %s exists: %v", kind, name, !want)
			}
		}
		if got, _ := root.ReadFile(units + "getty@.service"); string(got) != "own" {
			t.Errorf("%s: the replaced unit has %q", kind, got)
		}
		if to, _ := root.Readlink("etc/localtime"); to != "/usr/share/zoneinfo/Etc/UTC" {
			t.Errorf("%s: /etc/localtime points to %q", kind, to)
		}
	}
}
