package guest

import (
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"
)

func TestServicesWithANewProcGetTheContainersFiles(t *testing.T) {
	const vendor, own = "usr/lib/systemd/system/", "etc/systemd/system/"
	const sandbox, subset = "ProtectProc=invisible\n", "ProcSubset=pid\n"
	files := map[string]string{
		"usr/lib/systemd/libsystemd-shared-252.so": "",
		"proc/self/mountinfo":                      "1 0 0:1 / /proc rw\n2 1 0:2 / /proc/meminfo ro\n",
		"proc/meminfo":                             "",
		vendor + "extended.service":                "",
		own + "extended.service.d/a.conf":          "ProtectKernelTunables = true\n",
		own + "own.service":                        "RootDirectory=/srv\nProtectControlGroups=no\n",
		own + "bare.service":                       "RootDirectory=/srv\nMountAPIVFS=no\n",
		own + "hiding.service":                     sandbox + "InaccessiblePaths=/proc/meminfo\n",
		own + "copied.service":                     "",
		own + "off.service.d/a.conf":               "ProtectProc=default\n",
		own + "many@a.service.d/a.conf":            subset,
		own + "group-.service.d/a.conf":            subset,
		own + "alias.service.d/a.conf":             subset,
	}
	for _, name := range []string{"stock", "copied", "off", "many@", "group-a", "aliased", "systemd-logind"} {
		files[vendor+name+".service"] = sandbox
	}
	root := t.TempDir()
	if err := os.CopyFS(root, tree(files)); err != nil {
		t.Fatal(err)
	}
	aliased := path.Join(root, vendor, "aliased.service")
	if err := os.Symlink(aliased, path.Join(root, own, "alias.service")); err != nil {
		t.Fatal(err)
	}

	script := procGenerator(tree(files))[0].Content + `cd "$out"; grep -lx BindReadOnlyPaths=-/proc/meminfo */*`
	out, err := exec.Command("sh", "-c", script, "generator", t.TempDir(), "", "", root).CombinedOutput()
	got := strings.ReplaceAll(string(out), ".service.d/0-vzcluster-proc.conf\n", " ")
	if err != nil || got != "extended own stock " {
		t.Errorf("these units get the files: %s (%v)", got, err)
	}
	if procGenerator(tree(map[string]string{"usr/lib/systemd/libsystemd-shared-257.so": ""})) != nil {
		t.Error("systemd 257 gets the generator")
	}
}
