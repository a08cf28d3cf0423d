package e2e

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestUserManagerMigrates migrates a systemd user manager, which every login has, after an update of libraries that
// sandboxed services use. On Debian 12 the container has also been under memory pressure, which reclaims the dentries
// of the files that systemd watches.
func TestUserManagerMigrates(t *testing.T) {
	debianLab(t) // queues the test with its subtests
	for _, template := range sized([]string{debian}, []string{debian, debian13}) {
		t.Run(template, func(t *testing.T) {
			k := debianLab(t)
			c := k.run("user-manager", template, "--ram", "384M", "--cpus", "0")
			k.waitForSystemd(c.Name)
			const updated = "/usr/lib/*/libc.so.6 /usr/lib/*/systemd/libsystemd-shared* /usr/lib/systemd/systemd-logind"
			k.inside(c.Name, `set -e; useradd -m -u 1500 u; mkdir -p /run/systemd/system/user@.service.d
				printf '[Service]\nEnvironment=XDG_RUNTIME_DIR=/run/user/%%i\n' >/run/systemd/system/user@.service.d/no-pam.conf
				systemctl daemon-reload; systemctl start user@1500
				for f in `+updated+`; do cp -p $f $f.new; mv $f.new $f; done
				mkdir -p /srv/a/b; touch /srv/a/b/watched
				systemd-run -q -u watcher --path-property PathModified=/srv/a/b/watched touch /srv/noticed`)
			if template == debian {
				// Only clean inodes can be reclaimed. The kernel kills perl.
				k.inside(c.Name, `sync -f /; choom -n 1000 -- perl -e '$a = "x" x (500 << 20)'; true`)
			}
			owners := func() []string {
				return strings.Split(k.inside(c.Name, `find /sys/fs/cgroup -user u -printf '%p %g %m\n' | sort`), "\n")
			}
			before := owners()
			k.migrate(c.Name)
			if diff := cmp.Diff(before, owners()); diff != "" || len(before) < 3 {
				t.Errorf("the user had %d cgroup files (-before +after):\n%s", len(before), diff)
			}
			k.waitForSystemd(c.Name)
			const run = "runuser -u u -- env XDG_RUNTIME_DIR=/run/user/1500 " +
				"systemd-run -q --user -p Type=oneshot touch /tmp/works"
			k.inside(c.Name, run+" && test -e /tmp/works")
			k.waitFor("systemd notices a change of the watched file", recoveryTimeout, func() error {
				if k.inside(c.Name, "echo >>/srv/a/b/watched; ls /srv") == "a" {
					return errors.New("the path unit has not fired")
				}
				return nil
			})
		})
	}
}
