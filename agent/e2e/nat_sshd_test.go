package e2e

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// guarded is Debian 13 with fail2ban.
const guarded = "guarded"

// logInFrom logs in to port 2222 of a host from an address of the machine outside.
func logInFrom(k *kit, from, host, password string) (*ssh.Client, error) {
	pid, err := k.lab.InitPID(lab.Outside)
	if err != nil {
		return nil, err
	}
	var conn net.Conn
	dialer := net.Dialer{Timeout: recoveryTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	if err := network.InNamespace(pid, func() (err error) {
		conn, err = dialer.Dial("tcp", k.lab.Address(host)+":2222")
		return err
	}); err != nil {
		return nil, err
	}
	k.t.Cleanup(func() { conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(recoveryTimeout)) // a ban may begin during the attempt
	c, channels, requests, err := ssh.NewClientConn(conn, host, &ssh.ClientConfig{
		User: "anna", Auth: []ssh.AuthMethod{ssh.Password(password)}, HostKeyCallback: ssh.InsecureIgnoreHostKey(),
	})
	if err != nil {
		return nil, err
	}
	return ssh.NewClient(c, channels, requests), conn.SetDeadline(time.Now().Add(10 * time.Minute))
}

// TestWrongPasswordsLockOutOneClient runs sshd and fail2ban with Debian's limits behind a published port.
func TestWrongPasswordsLockOutOneClient(t *testing.T) {
	testenv.NeedLong(t)
	const intruder = "10.77.0.66"
	k := ownLab(t, "sshd", 2)
	friend := k.lab.Address(lab.Outside)
	k.on(lab.Outside, "ip address add "+intruder+"/16 dev eth0")
	k.vz("network", "create", "inner", "--overlay", "--nat", "--pool", "10.30.0.0/24")
	k.run("server", guarded, "--host", "host1", "--network", "inner", "--publish", "2222:22", "--ram", "512M",
		"--cpus", "1")
	// Hosts that share a kernel cannot keep the device number of an open SQLite database.
	k.inside("server", `printf '[DEFAULT]\ndbfile = :memory:\n' >/etc/fail2ban/fail2ban.local`)
	k.inside("server", "useradd -m anna && echo anna:secret | chpasswd && systemctl restart ssh fail2ban")
	jailHas := func(text string) error {
		r := k.try("exec", "server", "--", "fail2ban-client", "status", "sshd")
		if !strings.Contains(r.String(), text) {
			return errors.New(r.String())
		}
		return nil
	}
	k.waitFor("fail2ban watches sshd", 4*recoveryTimeout, func() error { return jailHas("Banned IP list") })

	k.migrate("server", "host2", "--mode", "live")
	k.waitFor("fail2ban bans the intruder", 10*recoveryTimeout, func() error {
		_, _ = logInFrom(k, intruder, "host1", "wrong")
		return jailHas(intruder)
	})

	var sessions []*ssh.Client
	check := func() {
		for _, host := range k.lab.Hosts() {
			k.waitFor("the intruder is refused through "+host, recoveryTimeout, func() error {
				_, err := logInFrom(k, intruder, host, "secret")
				if !strings.Contains(fmt.Sprint(err), "connection refused") {
					return fmt.Errorf("the result is %v", err)
				}
				return nil
			})
			c, err := logInFrom(k, friend, host, "secret")
			if err != nil {
				t.Fatalf("another client is locked out through %s: %v", host, err)
			}
			sessions = append(sessions, c)
		}
		for _, c := range sessions {
			s, err := c.NewSession()
			if err != nil {
				t.Fatal(err)
			}
			if out, err := s.Output("echo $SSH_CLIENT"); !strings.HasPrefix(string(out), friend+" ") {
				t.Errorf("through %s, sshd sees %q: %v", c.RemoteAddr(), out, err)
			}
		}
	}
	check()
	k.migrate("server", "host1", "--mode", "live")
	check()
}
