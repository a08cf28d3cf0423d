package manifest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestReadUserData(t *testing.T) {
	const config = "#cloud-config\npassword: hush\n"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "web.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	for value, want := range map[string]string{
		"web.yaml": config, filepath.Join(dir, "web.yaml"): config, config: config, "": "",
		"#!/bin/sh\necho [": "", "## template: jinja\n#cloud-config\na: {{ b }} {": "",
		"#cloud-config\na: 1\na: 2\n":                                    "",
		"Content-Type: multipart/mixed; boundary=x\nMIME-Version: 1.0\n": "",
		"#cloud-config\nruncmd:\n- [sh, -c, \"a: b\"]\n- |\n  x\n\n  y\nk: &a {b: 1}\nl:\n  <<: *a\nm: " +
			"!!binary |\n  aGk=\n": "",
	} {
		if want == "" {
			want = value
		}
		if got, err := readUserData(value, dir); err != nil || got != want {
			t.Errorf("%q gives %q, %v", value, got, err)
		}
	}
	for value, want := range map[string]string{
		"missing.yaml":     "no such file",
		os.DevNull:         "would ignore",
		"password: hush\n": "#cloud-config",
		"#cloud-config\na: 1\npassword: \"hush\n": "invalid YAML in line 3",
		"\x1f\x8b\n": "decompress",
		"#!/bin/sh\n" + strings.Repeat("x", cluster.MaxUserData): "larger than 64K",
	} {
		if _, err := readUserData(value, dir); err == nil || !strings.Contains(err.Error(), want) ||
			strings.Contains(err.Error(), "hush") {
			t.Errorf("%.40q: got %v, want %q", value, err, want)
		}
	}
}

func TestUserDataCannotChange(t *testing.T) {
	d := document{name: "web", userData: "#!/bin/sh\n"}
	for digest, fails := range map[string]bool{
		cluster.UserDataDigest(d.userData): false, api.HiddenDigest: false,
		cluster.UserDataDigest("#!/bin/bash\n"): true, "": true,
	} {
		if changes, err := d.changes(nil, &api.Container{UserDataDigest: digest},
			api.ActionRequest{}); len(changes) > 0 || (err != nil) != fails {
			t.Errorf("with the digest %q: %v, %v", digest, changes, err)
		}
	}
}
