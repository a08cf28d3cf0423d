package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/agent/notify/mailtest"
	"github.com/vzcluster/vzcluster/runtime/network"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// mailbox is the administrator's mailbox, on an SMTP server on the machine outside the cluster.
type mailbox struct {
	k      *kit
	server *mailtest.Server
	read   int
}

// addMailbox starts the server, and adds it as the notification target "ops".
func (k *kit) addMailbox() *mailbox {
	k.t.Helper()
	pid, err := k.lab.InitPID(lab.Outside)
	k.must(err)
	var ln net.Listener
	k.must(network.InNamespace(pid, func() (err error) {
		ln, err = net.Listen("tcp", k.lab.Address(lab.Outside)+":0")
		return err
	}))
	m := &mailbox{k: k, server: mailtest.Serve(k.t, ln)}
	k.vz("notify", "add", "ops", "--smtp", m.server.Address, "--tls", "none", "--from", "vz@example.com",
		"--to", "ops@example.com")
	return m
}

// wantOne waits for a mail, and checks that it is the only new one and that it has all the texts.
func (m *mailbox) wantOne(texts ...string) {
	m.k.t.Helper()
	var unread []mailtest.Mail
	m.k.waitFor("a mail arrives", failoverTimeout, func() error {
		if unread = m.server.Mails()[m.read:]; len(unread) == 0 {
			return fmt.Errorf("none says %q", texts)
		}
		return nil
	})
	m.read += len(unread)
	m.k.t.Logf("new mail: %s", unread)
	for _, text := range texts {
		if len(unread) > 1 || !strings.Contains(unread[0].Subject+"\n"+unread[0].Body, text) {
			m.k.t.Fatalf("want one mail with %q", texts)
		}
	}
}

func TestNotifyOfADeadHost(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "notify", 3)
	k.ensureTemplate("busybox")
	dead := k.leader()
	k.entry = k.otherHost(dead)
	inbox := k.addMailbox()
	k.vz("notify", "test", "ops", "--host", k.entry)
	inbox.wantOne("Test notification", "Sent by "+k.entry)
	for _, args := range [][]string{{"plain"}, {"web", "--ha"}, {"db", "--ha"}} {
		c := vzJSON[api.Container](k, append([]string{
			"run", "--template", "busybox", "--ram", "64M", "--disk", "64M", "--host", dead,
		}, args...)...)
		k.waitFor("the standby is ready", failoverTimeout, func() error {
			if ha := k.show(c.Name).HA; len(args) > 1 && !ha.Ready {
				return fmt.Errorf("it is %+v", ha)
			}
			return nil
		})
	}

	k.must(k.lab.PowerOff(t.Context(), dead))
	inbox.wantOne(dead+" is down (and 2 more)", "still on it: plain.", "web (102) has failed over from "+dead,
		"db (103) has failed over")
	<-time.After(40 * time.Second) // a second mail would be due
	k.must(k.lab.Start(t.Context(), dead))
	inbox.wantOne("Resolved: " + dead + " is down\n")
}
