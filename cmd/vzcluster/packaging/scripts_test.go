package packaging

import (
	"strings"
	"testing"
)

// maintainerScript copies a script so that it sees a host with systemd, and runs it with programs that only print their
// arguments. The program vzcluster exits with $STATUS. agent/e2e/vm runs the scripts under dpkg.
const maintainerScript = `
	mkdir -p bin
	printf '#!/bin/sh\necho "$*"; exit %s\n' "$STATUS" >bin/vzcluster
	printf '#!/bin/sh\necho "$*"\n' >bin/deb-systemd-invoke
	chmod +x bin/vzcluster bin/deb-systemd-invoke
	for name in systemctl systemd-sysusers deb-systemd-helper systemd-sysctl systemd-modules-load; do
		ln -sf /bin/true bin/$name
	done
	run() {
		sed -e "s|/usr/bin/vzcluster|$PWD/bin/vzcluster|g; s|/run/systemd/system|/|; s|^/lib/systemd/||" \
			-e 's/@LEVEL@/2/' "$PACKAGING/$1" >script
		shift
		PATH=$PWD/bin:/usr/bin:/bin sh script "$@" 2>/dev/null || echo failed
	}
`

func TestMaintainerScriptsRestartOnlyAPreparedAgent(t *testing.T) {
	const (
		prepare, check = "upgrade prepare --timeout 10m", "upgrade prepare --level 2 --timeout 10m"
		restart        = "restart vzcluster.service, start vzcluster-shutdown.service"
		force          = "export VZCLUSTER_UPGRADE_FORCE=1; "
	)
	dir := t.TempDir()
	for _, c := range []struct{ status, command, want string }{
		{"0", "run preinst install", ""},
		{"0", "run preinst upgrade 1 2", check},
		{"6", "run preinst upgrade 1 2", check + ", failed"},
		{"1", force + "run preinst upgrade 1 2", check + " --force"},
		{"7", force + "run preinst upgrade 2 1", check + " --force, failed"},
		{"0", "run postinst configure 1", prepare + ", " + restart},
		{"6", "run postinst configure 1", prepare + ", failed"},
		{"0", "run postinst abort-upgrade 2", "upgrade cancel, " + restart[len("re"):]},
		{"0", "run postinst abort-remove", restart},
	} {
		out := sh(t, dir, "STATUS="+c.status+maintainerScript+c.command)
		if got := strings.ReplaceAll(out, "\n", ", "); got != c.want {
			t.Errorf("%s with status %s: got %q, want %q", c.command, c.status, got, c.want)
		}
	}
}
