// These tests use the .deb package on QEMU machines with a fresh Debian, as an administrator would. `make test-long`
// runs them.
package install

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/runtime/template"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// timeout limits each action of an emulated machine.
const timeout = 25 * time.Minute

// Scripts that the steps run on the machines.
const (
	aptGet  = "DEBIAN_FRONTEND=noninteractive apt-get -y --no-install-recommends "
	network = "ip -o link | cut -d : -f 2; ip -4 -o address; ip -4 route; cat /proc/sys/net/ipv4/ip_forward"
	initPID = "/usr/libexec/vzcluster/runc --root $(dirname $(realpath -m /run/vzcluster/agent.sock))/runc list | " +
		"awk '$3 == \"running\" { print $2 }'"
	// Only a container that has kept its memory has this file.
	memory = "vzcluster exec small -- cat /dev/shm/memory"
)

// scenario is the state that the steps share.
type scenario struct {
	lab           *vm.Lab
	first, second *vm.Machine // Debian 12 and Debian 13
	version       string
	template      string // the name of the default template's archive in /opt/lab
	join          string // the command that init printed
}

func TestPackage(t *testing.T) {
	s := boot(t, builtPackage(t))
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"install", s.install},
		{"managed uplinks", s.managedUplinks},
		{"init", s.createCluster},
		{"run", s.runContainer},
		{"join", s.joinCluster},
		{"migrate", s.migrate},
		{"support bundle", s.supportBundle},
		{"upgrade", s.upgrade},
		{"watchdog", s.watchdog},
		{"reboot", s.reboot},
		{"purge with a container", s.purgeWithContainer},
		{"purge after leaving", s.purgeAfterLeaving},
	} {
		began := time.Now()
		if !t.Run(step.name, step.run) {
			s.logJournals(t)
			return
		}
		t.Logf("%s passed in %.0f s", step.name, time.Since(began).Seconds())
	}
}

func needMachines(t *testing.T) {
	testenv.NeedLong(t)
	testenv.NeedRoot(t)
	if err := vm.CheckHost(); err != nil {
		testenv.Missing(t, err)
	}
}

// builtPackage checks what a test with machines needs, and returns the path of the package.
func builtPackage(t *testing.T) string {
	needMachines(t)
	debs, _ := filepath.Glob(testenv.Path("dist/*.deb"))
	if len(debs) != 1 {
		testenv.Missing(t, "needs one package in dist; run `make package`")
	}
	return debs[0]
}

// imagePackages returns the packages of the machines' images. They include the dependencies of the package, because
// installing those under emulation takes many minutes.
func imagePackages(t *testing.T, deb string) []string {
	depends := local(t, `dpkg-deb -f "$1" Depends | sed 's/([^)]*)//g; s/,/ /g'`, deb)
	return append(strings.Fields(depends), "ifupdown", "isc-dhcp-client", "man-db")
}

// boot starts the machines. They reach no mirror, so this machine builds the default template for their cache.
func boot(t *testing.T, deb string) *scenario {
	debian, err := template.Build(t.Context(), "debian-13", template.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	busybox, err := template.Build(t.Context(), "busybox", template.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s := &scenario{version: local(t, `dpkg-deb -f "$1" Version`, deb), template: filepath.Base(debian)}
	newer := filepath.Join(t.TempDir(), "newer.deb")
	local(t,
		`dpkg-deb -R "$1" "$2.d" && sed -i 's/^Version: `+
			`.*/&+1/' "$2.d/DEBIAN/control" && dpkg-deb -Znone -b "$2.d" "$2"`, deb, newer)
	s.lab, err = vm.UpFresh(t.Context(), vm.FreshOptions{
		Suites: []string{"bookworm", "trixie"}, Packages: imagePackages(t, deb),
		Memory: 1536 << 20,
		Files: map[string]string{
			filepath.Base(deb): deb, "newer.deb": newer, s.template: debian, "busybox.tar.zst": busybox,
		},
		Progress: func(step string) { t.Log(step) },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.lab.Down(); err != nil {
			t.Error(err)
		}
	})
	s.first, s.second = s.lab.Machines()[0], s.lab.Machines()[1]
	return s
}

func (s *scenario) install(t *testing.T) {
	// The first host has no configuration. The second has its own run_dir.
	on(t, s.second, "mkdir /etc/vzcluster && echo 'run_dir: /run/vzcluster-other' >/etc/vzcluster/agent.yaml")
	s.onAll(t, `
		rm -f /var/lib/man-db/auto-update # indexing is slow under emulation, and man does not need it
		if command -v cc || command -v go; then exit 1; fi
		(`+network+`) >/tmp/network
		cd /opt/lab
		`+aptGet+`install ./vzcluster*.deb >/tmp/log 2>&1 || { cat /tmp/log; exit 1; }
		if grep -E 'vzcluster: (warning|failed)' /tmp/log; then exit 1; fi
		systemctl is-active vzcluster
		systemctl is-active vzcluster-shutdown
		(`+network+`) | diff /tmp/network - >&2
		test "$(stat -L -c %G /run/vzcluster/agent.sock)" = vzcluster
		test "$(cat /proc/sys/kernel/keys/maxkeys)" = 20000
		vzcluster version | grep -F ' `+s.version+` '
		man vzcluster-run | grep -F -e --ram
		vzcluster doctor >&2`)
}

// managedUplinks hands the uplinks to the usual programs for the remaining steps. They keep their addresses.
func (s *scenario) managedUplinks(t *testing.T) {
	on(t, s.second, `
		printf '%s\n' '[Match]' Name=eth0 '[Network]' Address=`+s.second.Address+`/16 Gateway=`+vm.Gateway+` \
			KeepConfiguration=yes IPv6AcceptRA=no >/etc/systemd/network/eth0.network
		# The machines have no udev, and systemd-networkd waits for udev's record of the interface.
		mkdir -p /run/udev/data
		echo I:1 >/run/udev/data/n$(cat /sys/class/net/eth0/ifindex)
		systemctl start systemd-networkd
		/lib/systemd/systemd-networkd-wait-online -i eth0
		printf '%s\n' 'interface eth0' 'start `+s.first.Address+`' 'end `+s.first.Address+`' 'max_leases 1' \
			'lease_file /tmp/leases' 'option subnet 255.255.0.0' 'option router `+vm.Gateway+`' >/tmp/udhcpd.conf
		systemd-run busybox udhcpd -f -a 0 /tmp/udhcpd.conf`)
	on(t, s.first, `
		echo 'iface eth0 inet dhcp' >/etc/network/interfaces.d/eth0
		ifup eth0 >&2
		grep -F 'fixed-address `+s.first.Address+`' /var/lib/dhcp/dhclient.eth0.leases`)
	for m, manager := range map[*vm.Machine]string{s.first: "a DHCP client", s.second: "systemd-networkd"} {
		before := on(t, m, network)
		refused(t, m, "vzcluster init --pool 10.78.0.0/16 --pool-first 10.78.1.1 --pool-last 10.78.1.99",
			manager+" manages it")
		expect(t, m, network, before)
	}
}

func (s *scenario) createCluster(t *testing.T) {
	connection := on(t, s.first, "echo $SSH_CONNECTION")
	out := on(t, s.first, "vzcluster init")
	expect(t, s.first, "echo $SSH_CONNECTION", connection)
	s.join = regexp.MustCompile(`vzcluster join \S+ --token \S+`).FindString(out)
	if s.join == "" || !strings.Contains(out, "https://"+s.first.Address+":7443/") {
		t.Fatalf("init printed no join command or no dashboard address:\n%s", out)
	}
}

func (s *scenario) runContainer(t *testing.T) {
	on(t, s.first, "mkdir -p "+template.DefaultCacheDir+" && ln -s /opt/lab/"+s.template+" "+template.DefaultCacheDir)
	on(t, s.first, "vzcluster run web")
	// A small container goes to the second host, because that host would take minutes to unpack Debian.
	on(t, s.first, `
		vzcluster template import busybox /opt/lab/busybox.tar.zst
		vzcluster run small --template busybox --ram 64M --disk 256M --timeout 10m
		vzcluster exec small -- sh -c 'echo kept >/dev/shm/memory'
		vzlist | grep -w running`)
}

func (s *scenario) joinCluster(t *testing.T) {
	connection := on(t, s.second, "echo $SSH_CONNECTION")
	on(t, s.second, s.join)
	expect(t, s.second, "echo $SSH_CONNECTION", connection)
	eventually(t, s.second, memory)
	s.health(t, s.first)
	s.health(t, s.second)
}

func (s *scenario) migrate(t *testing.T) {
	t.Log(on(t, s.first, "vzcluster migrate small "+s.second.Name+" --mode live"))
	expect(t, s.first, initPID+" | wc -l", "1")
	expect(t, s.second, initPID+" | wc -l", "1")
	expect(t, s.second, memory, "kept")
}

// supportBundle looks for a line of systemd, which only the journal has. A slow host can be missing from a bundle.
func (s *scenario) supportBundle(t *testing.T) {
	eventually(t, s.first, `cd $(mktemp -d)
		vzcluster support-bundle
		test $(tar -xOf *.tar.gz --wildcards '*/agent.log' | grep -c 'systemd.*Started vzcluster.service') = 2`)
}

// health waits until /healthz of a machine reports success to another machine on the LAN.
func (s *scenario) health(t *testing.T, m *vm.Machine) {
	t.Helper()
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return s.lab.Dial(ctx, address)
		},
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, // like a load balancer's check
		DisableKeepAlives: true,
	}}
	retry(t, func() error {
		response, err := client.Get("https://" + m.Address + ":7443/healthz")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("/healthz of %s answers %s", m.Name, response.Status)
		}
		return nil
	})
}

func (s *scenario) upgrade(t *testing.T) {
	web, small := on(t, s.first, initPID+" | grep ."), on(t, s.second, initPID+" | grep .")
	s.onAll(t, `
		cp /usr/lib/systemd/system/vzcluster.service /etc/systemd/system
		touch /usr/local/bin/vzcluster
		invocation() { systemctl show -P InvocationID "$1"; }
		agent=$(invocation vzcluster) shutdown=$(invocation vzcluster-shutdown)
		`+aptGet+`install /opt/lab/newer.deb >/tmp/log 2>&1 || { cat /tmp/log; exit 1; }
		test "$(grep -c 'hides the package' /tmp/log)" = 2
		rm /etc/systemd/system/vzcluster.service /usr/local/bin/vzcluster
		systemctl daemon-reload
		systemctl is-active vzcluster
		test "$(invocation vzcluster)" != "$agent"
		test "$(invocation vzcluster-shutdown)" = "$shutdown"`)
	eventually(t, s.second, memory)
	eventually(t, s.first, "vzcluster exec web -- systemctl is-active multi-user.target")
	expect(t, s.first, initPID, web)
	expect(t, s.second, initPID, small)
}

func (s *scenario) watchdog(t *testing.T) {
	pid := on(t, s.second, initPID)
	on(t, s.second, "kill -STOP $(systemctl show -P MainPID vzcluster)")
	eventually(t, s.second, "test $(systemctl show -P NRestarts vzcluster) = 1 && "+memory)
	expect(t, s.second, initPID, pid)
	expect(t, s.first, "systemctl show -P NRestarts vzcluster", "0") // it has run for longer than WatchdogSec by now
}

func (s *scenario) reboot(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	if err := s.second.Reboot(ctx, s.lab); err != nil {
		t.Fatal(err)
	}
	eventually(t, s.second, initPID+" | grep . && vzcluster exec small -- true")
	expect(t, s.second, memory, "kept")
}

// gone fails if a process or a file of the package is left.
const gone = `
	if ls -l /proc/[0-9]*/exe 2>/dev/null | grep vzcluster || grep -w figures /proc/mounts; then exit 1; fi
	if find /usr /etc/systemd /etc/sysctl.d /var/cache -maxdepth 4 -name '*vzcluster*' ! -path '/var/cache/man/*' | grep . >&2; then exit 1; fi`

func (s *scenario) purgeWithContainer(t *testing.T) {
	// Without the agent, nothing can shut the container down. dpkg starts the agent again when it aborts the removal.
	pid := on(t, s.second, initPID+" && systemctl stop vzcluster")
	refused(t, s.second, aptGet+"purge vzcluster", "cannot remove the package while containers run")
	eventually(t, s.second, memory)
	expect(t, s.second, initPID, pid)

	if out := on(t, s.second, aptGet+"purge vzcluster"); !strings.Contains(out, "kept /var/lib/vzcluster") {
		t.Errorf("the purge does not say what it kept:\n%s", out)
	}
	on(t, s.second, gone+"\ntest $(cat /proc/[0-9]*/uid_map | grep -vc 4294967295) = 0") // no process of a container
	on(t, s.second, aptGet+"install /opt/lab/newer.deb")
	eventually(t, s.second, initPID+" | grep . && vzcluster exec small -- true")
	expect(t, s.second, memory, "kept")
}

func (s *scenario) purgeAfterLeaving(t *testing.T) {
	on(t, s.first, "vzcluster destroy -y -f --now --timeout 10m web small && vzcluster host leave -y "+s.second.Name)
	eventually(t, s.second, "test ! -e /var/lib/vzcluster/identity && vzcluster version")
	s.onAll(t, aptGet+"purge vzcluster >&2\n"+gone)
	expect(t, s.second, "find /var/lib/vzcluster /etc/vzcluster 2>/dev/null || :", "")
	on(t, s.first, "test -d /var/lib/vzcluster/raft") // the cluster's only copy
}

// local runs a script on this machine and returns its output.
func local(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "sh",
		append([]string{"-c", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// try runs a script over the machine's one SSH connection. The script ends at the first command that fails.
func try(ctx context.Context, m *vm.Machine, script string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	out, err := m.Run(ctx, "set -ex\n"+script, nil)
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return strings.TrimSpace(out), nil
}

func on(t *testing.T, m *vm.Machine, script string) string {
	t.Helper()
	out, err := try(t.Context(), m, script)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *scenario) onAll(t *testing.T, script string) {
	t.Helper()
	var g errgroup.Group
	errs := make([]error, len(s.lab.Machines()))
	for i, m := range s.lab.Machines() {
		g.Go(func() error { _, errs[i] = try(t.Context(), m, script); return errs[i] })
	}
	if g.Wait() != nil {
		t.Fatal(errors.Join(errs...))
	}
}

func expect(t *testing.T, m *vm.Machine, script, want string) {
	t.Helper()
	if got := on(t, m, script); got != want {
		t.Fatalf("on %s, %q prints %q, want %q", m.Name, script, got, want)
	}
}

// refused expects a command to fail with a message.
func refused(t *testing.T, m *vm.Machine, command, message string) {
	t.Helper()
	if out := on(t, m, "if "+command+" 2>&1; then exit 1; fi"); !strings.Contains(out, message) {
		t.Fatalf("on %s, %q fails without saying %q:\n%s", m.Name, command, message, out)
	}
}

// eventually repeats a script until it succeeds.
func eventually(t *testing.T, m *vm.Machine, script string) {
	t.Helper()
	retry(t, func() error { _, err := try(t.Context(), m, script); return err })
}

func retry(t *testing.T, f func() error) {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(3 * time.Second) {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatal(err)
		}
	}
}

func (s *scenario) logJournals(t *testing.T) {
	for _, m := range s.lab.Machines() {
		out, err := try(t.Context(), m,
			"journalctl -q -u 'vzcluster*' | grep -v -e part=raft -e part=gossip | tail -n 40")
		t.Logf("journal of %s (%v):\n%s", m.Name, err, out)
	}
}
