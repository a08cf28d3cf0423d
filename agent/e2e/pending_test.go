package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// startPending runs testdata/pending.py. The returned check uses up what it has left pending, and compares the results
// with those of a run without any checkpoint.
func (k *kit) startPending(c api.Container) (check func()) {
	k.t.Helper()
	k.copyProgram(c, "testdata/pending.py", "/srv/pending.py")
	k.inside(c.Name, "systemd-run -q -u pending -p RemainAfterExit=yes -p PrivateTmp=yes python3 /srv/pending.py")
	read := func(name string) (results map[string]string) {
		k.t.Helper()
		k.waitFor("pending.py writes "+name, recoveryTimeout, func() error {
			out := k.inside(c.Name, "cat /srv/self/"+name+" 2>/dev/null || journalctl -u pending")
			if json.Unmarshal([]byte(out), &results) != nil {
				return fmt.Errorf("its log: %s", out)
			}
			return nil
		})
		return results
	}
	want := read("pending")
	return func() {
		k.t.Helper()
		k.inside(c.Name, "touch /srv/self/pending-go")
		got := read("pending-after")
		for scenario := range want {
			if got[scenario] != want[scenario] {
				k.t.Errorf("%s: got\n%s\nwithout checkpoints:\n%s", scenario, got[scenario], want[scenario])
			}
		}
	}
}

const everyday = "everyday"

// TestEverydayProgramsMigrate leaves real programs on terminals and a VPN with a TUN device running through each
// kind of checkpoint. It builds a template of its own, so only the long run has it.
func TestEverydayProgramsMigrate(t *testing.T) {
	testenv.NeedLong(t)
	k := debianLab(t)
	k.ensureTemplate(everyday)
	c := k.run("everyday", everyday, "--ram", "512M", "--feature", "tun")
	peer := k.run("peer", everyday, "--ram", "256M", "--feature", "tun")
	for i, end := range []api.Container{c, peer} {
		k.waitForSystemd(end.Name)
		other := []api.Container{peer, c}[i]
		// The keys protect nothing: both ends derive them from the number of the end.
		k.inside(end.Name, fmt.Sprintf(`key() { printf %%032d $1$1$1 | base64; }
			systemd-run -q -u wireguard-test wireguard-go -f wg0
			until wg show wg0 >/dev/null 2>&1; do sleep 0.1; done
			key %[2]d >/run/key
			wg set wg0 listen-port 51820 private-key /run/key peer $(key %[3]d | wg pubkey) endpoint %[1]s:51820 allowed-ips 10.9.0.0/24
			ip address add 10.9.0.%[2]d/24 dev wg0 && ip link set wg0 up`, address(other), i+1, 2-i))
	}
	k.inside(c.Name, `useradd -m -s /bin/bash ann && echo 'ann ALL=NOPASSWD: ALL' >/etc/sudoers.d/ann && seq 999 >/srv/text &&
		ssh-keygen -q -N '' -f /root/.ssh/id_rsa && cp /root/.ssh/id_rsa.pub /root/.ssh/authorized_keys && systemctl start ssh`)

	// Each session enters a shell by another way, and leaves a program in it. The keys then leave that program.
	const ssh = "ssh -o StrictHostKeyChecking=no -o LogLevel=error -t localhost"
	sessions := []struct {
		enter, program, keys string
		*execSession
	}{
		{enter: "su - ann -c 'sudo -i' -P"},
		{enter: "su - ann", program: "sudo -i"},
		{enter: ssh, program: "less /srv/text", keys: "Gq"},
		{enter: ssh, program: "busybox ash"},
		{enter: "tmux", program: "vim.tiny /srv/text", keys: "dd:q!\r"},
		{enter: "screen -q", program: "less /srv/text", keys: "q"},
		{enter: "script -q /dev/null", program: "sleep 999", keys: "\x03"},
		{enter: "dash", program: "sh -c 'kill -TSTP $$; touch /srv/continued'", keys: "fg\r"},
	}
	shellAnswers := func(i int, when string) {
		t.Helper()
		file := fmt.Sprintf("/tmp/%d-%s", i, when)
		k.waitFor(fmt.Sprintf("the shell in %q has job control %s", sessions[i].enter, when),
			recoveryTimeout, func() error {
				sessions[i].write("sh -c 'ps -o stat= -p $$ </dev/tty >" + file + "'\r")
				if got := k.inside(c.Name, "sleep 0.3; cat "+file+" 2>&1 || true"); !strings.HasSuffix(got, "+") {
					return fmt.Errorf("got %q; the output is %q", got, sessions[i].lastLines())
				}
				return nil
			})
	}
	for i := range sessions {
		s := &sessions[i]
		s.execSession = k.startSession("host1", c.Name, true, "sh", "-c", "TERM=xterm SHELL=/bin/bash exec "+s.enter)
		shellAnswers(i, "before")
		s.write(s.program + "\r")
	}
	vpnWorks := func() {
		t.Helper()
		k.inside(peer.Name, "ping -q -c 2 -i 0.2 -w 30 10.9.0.1")
	}
	vpnWorks()
	before := k.inside(c.Name, "ps -e -o pid,tty,tpgid,comm | grep pts/; ip -o address | cut -d s -f 1; ip route")
	for _, mode := range []string{"live", "post-copy", "live"} {
		k.migrate(c.Name, "--mode", mode)
		vpnWorks()
	}
	if after := k.inside(c.Name,
		"ps -e -o pid,tty,tpgid,comm | grep pts/; ip -o address | cut -d s -f 1; ip route"); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
	for i, s := range sessions {
		s.write(s.keys)
		shellAnswers(i, "after")
	}
	k.inside(c.Name, "test -e /srv/continued")
	k.vz("suspend", c.Name)
	k.vz("resume", c.Name)
	vpnWorks()
}
