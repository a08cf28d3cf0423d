package guest

import (
	"crypto/md5"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestOnlyUnitsOfPackagesAreRelaxed(t *testing.T) {
	const vendor, own = "usr/lib/systemd/system/", "etc/systemd/system/"
	const unit = "[Service]\nPrivateTmp=yes\nPrivateUsers=true\nPrivatePIDs = yes\n"
	files := map[string]string{}
	install := func(name, content string) {
		files[vendor+name] = content
		files["var/lib/dpkg/info/a.md5sums"] += fmt.Sprintf("%x  %s\n", md5.Sum([]byte(content)), vendor+name)
	}
	for _, name := range []string{"stock", "many@", "copied", "edited", "overridden", "instance@"} {
		install(name+".service", unit)
	}
	install("off.service", "[Service]\nPrivateUsers=no\n#PrivatePIDs=yes\n")
	maps.Copy(files, map[string]string{
		vendor + "edited.service": unit + "Nice=1\n", vendor + "unpackaged.service": unit,
		own + "copied.service": unit, own + "own.service": unit, own + "instance@a.service": unit,
		own + "overridden.service.d/override.conf": "[Service]\nPrivateUsers=yes\n",
	})
	root := t.TempDir()
	if err := os.CopyFS(root, tree(files)); err != nil {
		t.Fatal(err)
	}

	script := UnitFiles(tree(files), runtime.Spec{Systemd: true})[0].Content
	generator := exec.Command("sh", "-c", script, "generator", root+"/run/systemd/generator", "", "", root)
	if out, err := generator.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("%v: %s", err, out)
	}
	want := map[string][]string{"stock.service": {"PrivateUsers"}, "many@.service": {"PrivateUsers"}}
	if got := RelaxedUnits(os.DirFS(root)); !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("relaxed are %v", got)
	}
}

func TestFullSandboxesChangeNoStockUnit(t *testing.T) {
	spec := runtime.Spec{Systemd: true, FullSandboxes: true}
	if files := UnitFiles(tree(nil), spec); len(files) > 0 {
		t.Errorf("%s is written", files[0].Name)
	}
	if files := UnitFiles(tree(map[string]string{"etc/systemd/system/getty@.service": ""}), spec); len(files) != 1 {
		t.Error("the getty of an LXC image gets no condition")
	}
}

func TestStockTmpGetsHalfOfTheMemory(t *testing.T) {
	files := map[string]string{"usr/lib/systemd/system/tmp.mount": "[Mount]\nOptions=nodev,size=50%%,nr_inodes=1m\n"}
	const want = header + "[Mount]\nOptions=nodev,size=500,nr_inodes=1m\n"
	if got := tmpSize(tree(files), 1000); len(got) != 1 || got[0].Content != want {
		t.Errorf("got %v", got)
	}
	files["etc/fstab"] = "tmpfs /tmp tmpfs noexec 0 0\n"
	if got := tmpSize(tree(files), 1000); got != nil {
		t.Errorf("the owner's options are replaced by %v", got)
	}
}
