package access

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

// family is a distribution's layout of the files that are edited from outside, by name. Symlinks start with "->". The
// shadow file has the distribution's mode.
type family struct {
	files  map[string]string
	shadow os.FileMode
	want   map[string]string // beside what all have
}

func families() map[string]family {
	const passwd = "root:x:0:0:root:/root:/bin/bash\nann:x:1000:1000::/home/ann:/bin/sh\n"
	return map[string]family{
		"Debian": {map[string]string{
			"etc/passwd": passwd, "etc/shadow": "root:*:19000:0:99999:7:::\nann:!:19000:0:99999:7:::\n",
			"etc/hostname":  "old\n",
			"etc/localtime": "->/usr/share/zoneinfo/Etc/UTC", "etc/timezone": "Etc/UTC\n",
			"etc/resolv.conf": "nameserver 192.0.2.1\n", "usr/share/zoneinfo/Asia/Tokyo": "TZif2 inside",
		}, 0o640, nil},
		"Ubuntu": {map[string]string{
			"etc/passwd": passwd, "etc/shadow": "root:*:19000:0:99999:7:::\nann:!:19000:0:99999:7:::",
			"etc/hostname":                         "old",
			"etc/localtime":                        "->/usr/share/zoneinfo/Etc/UTC",
			"etc/resolv.conf":                      "->../run/systemd/resolve/stub-resolv.conf",
			"run/systemd/resolve/stub-resolv.conf": "nameserver 127.0.0.53\n",
			"usr/share/zoneinfo/Asia/Tokyo":        "TZif2 inside",
		}, 0o640, map[string]string{"run/systemd/resolve/stub-resolv.conf": "nameserver 127.0.0.53\n"}},
		"Alpine": {map[string]string{ // without tzdata
			"etc/passwd": strings.ReplaceAll(passwd, "bash", "ash"), "etc/shadow": "root:*::0:::::\nann:!::0:::::\n",
			"etc/hostname":  "localhost\n",
			"etc/localtime": "->/etc/zoneinfo/UTC", "etc/zoneinfo/UTC": "TZif2 UTC", "sbin/init": "->/bin/busybox",
		}, 0o640, map[string]string{"etc/zoneinfo/UTC": "TZif2 UTC"}},
		"Red Hat": {map[string]string{
			"etc/passwd": passwd, "etc/shadow": "root:!!:19000:0:99999:7:::\nann:!!:19000:0:99999:7:::\n",
			"etc/localtime":                       "->../usr/share/zoneinfo/America/New_York",
			"usr/share/zoneinfo/America/New_York": "TZif2 NY",
			"usr/share/zoneinfo/Asia/Tokyo":       "->../Japan", "usr/share/zoneinfo/Japan": "TZif2 inside",
			"etc/sysconfig/network": "# Created by anaconda\n",
		}, 0, map[string]string{"usr/share/zoneinfo/America/New_York": "TZif2 NY"}},
		"Red Hat 6": {map[string]string{
			"etc/passwd": passwd, "etc/shadow": "root:!!:19000:0:99999:7:::\nann:!!:19000:0:99999:7:::\n",
			"etc/localtime": "TZif2 NY", "usr/share/zoneinfo/Asia/Tokyo": "TZif2 inside",
			"etc/sysconfig/network": "NETWORKING=yes\nHOSTNAME=old.example.org\nGATEWAY=192.0.2.1",
			"etc/sysconfig/clock":   "ZONE=\"America/New_York\"\n",
		}, 0, map[string]string{
			"etc/sysconfig/network": "NETWORKING=yes\nGATEWAY=192.0.2.1\nHOSTNAME=\"web\"\n",
			"etc/sysconfig/clock":   "ZONE=\"Asia/Tokyo\"\n",
		}},
	}
}

func TestFamilies(t *testing.T) {
	for name, f := range families() {
		t.Run(name, func(t *testing.T) {
			r, dir := newRoot(t)
			at := func(file string) string { return filepath.Join(dir, file) }
			must(t, os.MkdirAll(at("home/ann"), 0o755))
			for file, text := range f.files {
				must(t, os.MkdirAll(filepath.Dir(at(file)), 0o755))
				_ = os.Remove(at(file))
				if to, is := strings.CutPrefix(text, "->"); is {
					must(t, os.Symlink(to, at(file)))
				} else {
					must(t, os.WriteFile(at(file), []byte(text), 0o644))
				}
			}
			must(t, os.Chmod(at("etc/shadow"), f.shadow))
			must(t, r.Edit(runtime.Edits{
				Passwords: map[string]string{"root": "$6$hash", "ann": "$6$other"},
				Keys:      map[string]string{"ann": "ssh-ed25519 AAAA"}, TimeZone: "Asia/Tokyo",
				Hostname: "web", ResolvConf: "nameserver 10.0.0.1\n",
			}))
			want := map[string]string{
				"etc/hostname": "web\n", "etc/timezone": "Asia/Tokyo\n",
				"home/ann/.ssh/authorized_keys": "ssh-ed25519 AAAA\n",
			}
			for file, text := range f.want {
				want[file] = text
			}
			for file, text := range want {
				if got := content(t, at(file)); got != text {
					t.Errorf("%s has %q, want %q", file, got, text)
				}
			}
			for _, file := range []string{"etc/resolv.conf", "etc/shadow"} {
				if st, err := os.Lstat(at(file)); err != nil || !st.Mode().IsRegular() ||
					file == "etc/shadow" && st.Mode().Perm() != f.shadow {
					t.Errorf("%s is %v: %v", file, st, err)
				}
			}
			if got := content(t, at("etc/resolv.conf")); !strings.HasSuffix(got, "\nnameserver 10.0.0.1\n") {
				t.Errorf("resolv.conf has %q", got)
			}
			zone := "etc/localtime"
			if _, err := os.Stat(at(zoneDir + "Asia/Tokyo")); err == nil {
				zone, err = os.Readlink(at(zone))
				must(t, err)
			}
			if got := content(t, at(zone)); !strings.HasPrefix(got, "TZif2") ||
				strings.Contains(got, "NY") || strings.Contains(got, "UTC") {
				t.Errorf("the time zone is %q", got)
			}
			for i, line := range strings.Split(strings.TrimSpace(content(t, at("etc/shadow"))), "\n") {
				fields := strings.Split(line, ":")
				if who := [][]string{{"root", "$6$hash"}, {"ann", "$6$other"}}[i]; len(fields) != 9 ||
					fields[0] != who[0] || fields[1] != who[1] || fields[2] == "" {
					t.Errorf("shadow has %q", line)
				}
			}
		})
	}
}
